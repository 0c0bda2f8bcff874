// A program of somebody who uses the installed library.
// Built with CMake and with pkg-config by tests/packaging/install.sh and tests/packaging/packages.sh.
#include <idempotency/core/key.hpp>
#include <idempotency/stage.hpp>
#include <idempotency/version.hpp>

int main() {
    idempotency::Pool pool("", 1);
    const idempotency::Stage stage(pool);
    const bool refuses = stage.refuse({"GET", "/", {}, ""}, {404, "not_found", "No."}).status == 404;
    const bool is_this_version = idempotency::library_version() == IDEMPOTENCY_VERSION;
    return refuses && is_this_version && !idempotency::parse_key("x") ? 0 : 1;
}
