// The queues in which concurrent retries wait for the first request.
#include "turns.hpp"

#include <utility>

namespace idempotency {

Turns::Place::Place(Turns& turns, std::string key) : turns_(turns) {
    Queue own(1);  // allocate first, so that running out of memory leaves no empty queue in the map
    // cppcheck-suppress danglingLifetime ; splice keeps the iterator valid
    place_ = own.begin();
    const std::scoped_lock lock(turns_.mutex_);
    queue_ = turns_.queues_.try_emplace(std::move(key)).first;
    queue_->second.splice(queue_->second.end(), own);
}

Turns::Place::~Place() {
    std::function<void()> wake_next;
    {
        const std::scoped_lock lock(turns_.mutex_);
        Queue& queue = queue_->second;
        const bool had_turn = place_ == queue.begin();
        queue.erase(place_);
        if (queue.empty()) {
            turns_.queues_.erase(queue_);
        } else if (had_turn) {
            wake_next = std::exchange(queue.front(), nullptr);
        }
    }
    if (wake_next) {
        wake_next();
    }
}

bool Turns::Place::has_turn() const {
    const std::scoped_lock lock(turns_.mutex_);
    return place_ == queue_->second.begin();
}

void Turns::Place::on_turn(std::function<void()> wake) {
    {
        const std::scoped_lock lock(turns_.mutex_);
        if (place_ != queue_->second.begin()) {
            *place_ = std::move(wake);
            return;
        }
    }
    wake();
}

}  // namespace idempotency
