// Replaces the time after which a lost connection no longer lets a handler run again.
// The C++ tests need that, because on a busy machine even a trivial attempt can take a second.
#pragma once

#include <chrono>

#include "src/retry/retry.hpp"

/// While this object lives, every attempt counts as short, until a test sets another limit.
class ShortAttempts {
public:
    ShortAttempts() { last_up_to(std::chrono::hours(1)); }
    ShortAttempts(const ShortAttempts&) = delete;
    ShortAttempts& operator=(const ShortAttempts&) = delete;
    ~ShortAttempts() { last_up_to(usual); }

    static void last_up_to(std::chrono::milliseconds limit) { idempotency::retry::short_attempt = limit; }

    const std::chrono::milliseconds usual = idempotency::retry::short_attempt;
};
