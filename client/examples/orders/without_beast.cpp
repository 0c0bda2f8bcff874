// Takes the place of beast_server.cpp in a build without Boost.
#include <stdexcept>

#include "server.hpp"

void orders::serve_with_beast(const Service&, const std::string&, int, const std::function<void(int)>&) {
    throw std::runtime_error("this build has no Boost.Beast; make test builds one that has");
}
