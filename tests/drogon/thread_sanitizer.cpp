// Debian's Trantor is not built for the thread sanitizer, which so misses that its queue orders memory.
// This tells it, for each function that goes through the queue of an event loop.
#include <dlfcn.h>
#include <sanitizer/tsan_interface.h>
#include <trantor/net/EventLoop.h>

#include <memory>

void trantor::EventLoop::queueInLoop(Func&& function) {
    using Original = void (*)(EventLoop*, Func &&);
    static const auto original =
        reinterpret_cast<Original>(dlsym(RTLD_NEXT, "_ZN7trantor9EventLoop11queueInLoopEOSt8functionIFvvEE"));
    auto* const waiting = new Func(std::move(function));
    __tsan_release(waiting);
    original(this, [waiting] {
        __tsan_acquire(waiting);
        (*std::unique_ptr<Func>(waiting))();
    });
}
