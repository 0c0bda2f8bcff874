// Runs the example of a handler's test.
#include <string>

#include "test_database.hpp"

namespace my_shop {
std::string conninfo_of_new_database() {
    static const TestDatabase database;
    return database.conninfo();
}
}  // namespace my_shop

// The example's reader defines it on the command line.
#define TEST_DATABASE my_shop::conninfo_of_new_database()
#include "../../client/examples/handler_test.cpp"  // NOLINT(bugprone-suspicious-include)
#undef TEST_DATABASE
