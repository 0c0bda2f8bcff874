// Concurrent requests with the same key wait in a queue in this process, so that the waiting ones hold no connection.
#pragma once

#include <functional>
#include <list>
#include <map>
#include <mutex>
#include <string>

namespace idempotency {

/// Keeps a queue for each key, in which a request waits until the earlier requests with that key have ended. This class
/// is thread-safe.
class Turns {
    using Queue = std::list<std::function<void()>>;  ///< a function to wake each request; the first request is running
    using Queues = std::map<std::string, Queue>;

public:
    /// A request's place in the queue of its key. The destructor leaves the queue, and wakes the next request if this
    /// one was first.
    class Place {
    public:
        Place(Turns& turns, std::string key);
        ~Place();
        Place(const Place&) = delete;
        Place& operator=(const Place&) = delete;

        [[nodiscard]] bool has_turn() const;
        /// Calls `wake` when this request becomes the first in its key's queue. If the request is already first, `wake`
        /// is called at once. `wake` must not throw.
        void on_turn(std::function<void()> wake);

    private:
        Turns& turns_;
        Queues::iterator queue_;
        Queue::iterator place_;
    };

private:
    std::mutex mutex_;
    Queues queues_;
};

}  // namespace idempotency
