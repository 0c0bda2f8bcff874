// An object of which each process has its own, so that a Pool keeps working after fork().
#pragma once

#include <unistd.h>

#include <atomic>
#include <memory>

namespace idempotency {

/// Owns a T, which it makes at the first use. A child of fork() makes a new T and never destroys its parent's, whose
/// mutexes may be locked, whose threads are gone, and whose connections the parent still uses.
template <typename T>
class PerProcess {
public:
    PerProcess() = default;
    PerProcess(const PerProcess&) = delete;
    PerProcess& operator=(const PerProcess&) = delete;
    ~PerProcess() { const std::unique_ptr<Instance> ours(is_ours(latest_) ? latest_.load() : nullptr); }

    /// Thread-safe without a mutex, because a child could inherit that mutex locked.
    /// @param arguments for T's constructor
    template <typename... Arguments>
    [[nodiscard]] T& get(const Arguments&... arguments) {
        Instance* seen = latest_;
        if (is_ours(seen)) {
            return seen->value;
        }
        std::unique_ptr<Instance> made(new Instance{getpid(), T(arguments...)});
        return latest_.compare_exchange_strong(seen, made.get()) ? made.release()->value : seen->value;
    }

    /// This process's T, or null if it has not made one.
    [[nodiscard]] T* find() noexcept { return is_ours(latest_) ? &latest_.load()->value : nullptr; }

private:
    struct Instance {
        pid_t process;
        T value;
    };

    static bool is_ours(const Instance* instance) noexcept {
        return instance != nullptr && instance->process == getpid();
    }

    std::atomic<Instance*> latest_ = nullptr;
};

}  // namespace idempotency
