// A part of a service in a shared library with hidden visibility.
#include "idempotency/adapters/httplib.hpp"

[[gnu::visibility("default")]] std::string path_in_hidden_library() {
    return idempotency::HttplibAdapter::native().path;
}
