// A job whose main() returns while detached workers serve keyed requests. Run by pool_exit_test.py.
//
//     busy_job CONNINFO stage|sealing|late_sealing
//
// With late_sealing, the first response is sealed only after exit() has torn down OpenSSL.
#include <unistd.h>

#include <atomic>
#include <format>
#include <idempotency/at_most_once.hpp>
#include <idempotency/stage.hpp>
#include <semaphore>
#include <string>
#include <thread>
#include <vector>

namespace {

using namespace idempotency;
using namespace std::chrono_literals;

constexpr int worker_count = 4;

std::atomic<bool> is_openssl_gone = false;

/// It is older than OpenSSL's exit handler, so the workers go on without OpenSSL while it is being destroyed.
const struct SlowLog {
    ~SlowLog() {
        is_openssl_gone = true;
        std::this_thread::sleep_for(100ms);
    }
} slow_log;

struct Service {
    explicit Service(const std::string& conninfo) : pool(conninfo, worker_count) {
        pool.set_connection_lifetime(50ms);  // so that the workers keep logging in
    }

    http::Response serve(bool seals) {
        http::Request request{"POST", "/orders", {}, "{}"};
        request.headers.set("Idempotency-Key", std::format("{}-{}", getpid(), ++sent));
        const Operation operation{.action = "orders.create", .keyed = true};
        const auto created = [](auto&...) { return http::Response::json(201, "{}"); };
        if (seals) {
            return once.handle(operation, Actor::of("ann"), request, [&] { return created(); });
        }
        return stage.handle(
            operation, [](const http::Request&) { return Actor::of("ann"); }, request, created);
    }

    Pool pool;
    const Stage stage{pool, {.create_principals = true, .key_format = "text"}};
    const AtMostOnce once{pool, {.secret = std::string(32, 's')}};
    std::atomic<int> sent = 0;
    std::counting_semaphore<> served{0};
};

}  // namespace

int main(int count, char** words) {
    const std::vector<std::string> arguments(words + 1, words + count);
    // NOLINTNEXTLINE(cppcoreguidelines-owning-memory): the workers use it until the process ends
    static Service& service = *new Service(arguments.at(0));
    for (int started = 0; started < worker_count; ++started) {
        std::thread([kind = arguments.at(1)] {
            while (true) {
                const bool seals = kind == "sealing" || (kind == "late_sealing" && is_openssl_gone);
                if (service.serve(seals).status == 201) {
                    service.served.release();
                }
            }
        }).detach();
    }
    for (int awaited = 0; awaited < 2 * worker_count; ++awaited) {
        service.served.acquire();
    }
}
