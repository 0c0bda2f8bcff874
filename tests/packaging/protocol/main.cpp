// A program of somebody who has a database driver, and uses only the protocol.
// Built with CMake and with pkg-config by tests/packaging/toolchains.sh.
#include <idempotency/blocking.hpp>

int main() {
    using namespace idempotency;
    const Operation operation{.action = "orders.create", .keyed = true};
    const http::Request request{"POST", "/orders", {}, "{}"};
    protocol::Exchange exchange(protocol::Service(), operation, request);
    return std::holds_alternative<protocol::Begin>(exchange.start(Actor::of("ann"))) ? 0 : 1;
}
