// The event loops that a handler is known to block, such as with execSqlSync. That handler may be waiting for a
// connection, so no other request of its loop should hold one.
#pragma once

#include <drogon/HttpAppFramework.h>
#include <trantor/net/EventLoop.h>

#include <functional>
#include <set>
#include <utility>

namespace idempotency::on_drogon {

/// Use this class only in Drogon's main loop.
class BlockedLoops {
public:
    /// The loop counts as blocked until it runs again.
    static void add(trantor::EventLoop& loop) {
        if (loops_.insert(&loop).second) {
            when_free(loop, [&loop] { loops_.erase(&loop); });
        }
    }

    [[nodiscard]] static bool has(const trantor::EventLoop& loop) { return loops_.contains(&loop); }

    /// Calls a function in the main loop, as soon as the other loop runs again.
    static void when_free(trantor::EventLoop& loop, std::function<void()> then) {
        loop.queueInLoop([call = std::move(then)]() mutable { drogon::app().getLoop()->queueInLoop(std::move(call)); });
    }

private:
    static inline std::set<const trantor::EventLoop*> loops_;
};

}  // namespace idempotency::on_drogon
