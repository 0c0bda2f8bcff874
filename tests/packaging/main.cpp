// A program of somebody who uses the installed library.
// Built with CMake and with pkg-config by tests/packaging/install.sh and tests/packaging/packages.sh.
#include <idempotency/core/key.hpp>
#include <idempotency/stage.hpp>

int main() {
    idempotency::Pool pool("", 1);
    const idempotency::Stage stage(pool);
    const bool refuses = stage.refuse({"GET", "/", {}, ""}, {404, "not_found", "No."}).status == 404;
    return refuses && !idempotency::parse_key("x") ? 0 : 1;
}
