// Other threads can still serve requests while exit() destroys static objects, and while it waits for a login.
#include <gtest/gtest.h>

#include <cstdlib>
#include <string>

#include "core/http_fingerprint.hpp"
#include "idempotency/detail/deferred_checks.hpp"
#include "src/http/request_ids.hpp"
#include "src/sealing/sealing.hpp"

namespace exit_test {

using namespace idempotency;

std::string results() {
    const CoveredBody form = cover_body("application/x-www-form-urlencoded", "sku=tea&csrf_token=1");
    const std::string sealed = sealing::Secret("a secret").seal({"owner", "ab"}, 200, {}, form.text, {});
    return savepoint_name(0) + sealed + detail::deferred_checks_are_missing();
}

std::string results_before_exit;

[[noreturn]] void compare_during_exit() {
    // Exit handlers run in reverse order, so this one follows the destructors of all objects that are made later.
    std::atexit([] { std::_Exit(results() == results_before_exit ? 0 : 1); });
    results_before_exit = results();
    std::exit(2);
}

TEST(Exit, LeavesWhatRequestsNeed) {
    GTEST_FLAG_SET(death_test_style, "threadsafe");  // a new process, in which no test has made those objects
    EXPECT_EXIT(compare_during_exit(), testing::ExitedWithCode(0), "");
}

}  // namespace exit_test
