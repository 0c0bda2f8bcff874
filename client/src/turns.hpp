// A request and its concurrent retries take turns, so that those that wait hold no connection.
// Used by the exchange.
#pragma once

#include <functional>
#include <list>
#include <map>
#include <mutex>
#include <string>

namespace idempotency {

/// A line of requests for each key. Threads can share it.
class Turns {
    using Line = std::list<std::function<void()>>;  ///< how to wake each request; the first request has the turn
    using Lines = std::map<std::string, Line>;

public:
    /// A request's place in a line. Its destructor gives the turn to the next request.
    class Place {
    public:
        Place(Turns& turns, std::string key);
        ~Place();
        Place(const Place&) = delete;
        Place& operator=(const Place&) = delete;

        [[nodiscard]] bool has_turn() const;
        /// @param wake is called at once if this place has the turn, and must not throw
        void on_turn(std::function<void()> wake);

    private:
        Turns& turns_;
        Lines::iterator line_;
        Line::iterator place_;
    };

private:
    std::mutex mutex_;
    Lines lines_;
};

}  // namespace idempotency
