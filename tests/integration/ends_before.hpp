// Tells a timeout under test from a longer one that would end the same wait with the same result.
#pragma once

#include <gtest/gtest.h>

#include <chrono>

/// Fails the test if its scope lasts until `later_timeout`. That should be far above the timeout under test, so that a
/// busy machine passes.
class EndsBefore {
public:
    explicit EndsBefore(std::chrono::seconds later_timeout) : later_timeout_(later_timeout) {}
    EndsBefore(const EndsBefore&) = delete;
    EndsBefore& operator=(const EndsBefore&) = delete;
    ~EndsBefore() {
        const auto elapsed = std::chrono::floor<std::chrono::seconds>(Clock::now() - began_at_);
        EXPECT_LT(elapsed.count(), later_timeout_.count()) << "seconds, so another timeout has ended the wait";
    }

private:
    using Clock = std::chrono::steady_clock;

    std::chrono::seconds later_timeout_;
    Clock::time_point began_at_ = Clock::now();
};
