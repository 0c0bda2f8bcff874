// Maps each thread to the request that it is running, so that code in a shared library can find that request.
#include "idempotency/detail/request_threads.hpp"

#include <utility>

namespace idempotency::libpqxx::detail {

RequestThreads::Entry::Entry(RequestThreads& threads, Scope*& variable) : threads_(threads) {
    const std::scoped_lock lock(threads_.mutex_);
    outer_ = std::exchange(threads_.variables_[std::this_thread::get_id()], &variable);
}

RequestThreads::Entry::~Entry() {
    const std::scoped_lock lock(threads_.mutex_);
    const auto own = threads_.variables_.find(std::this_thread::get_id());
    if (outer_ != nullptr) {
        own->second = outer_;
    } else {
        threads_.variables_.erase(own);
    }
}

Scope* RequestThreads::scope_of_this_thread() const {
    const std::scoped_lock lock(mutex_);
    const auto own = variables_.find(std::this_thread::get_id());
    return own != variables_.end() ? *own->second : nullptr;
}

}  // namespace idempotency::libpqxx::detail
