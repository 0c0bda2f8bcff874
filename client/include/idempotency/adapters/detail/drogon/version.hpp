// The version of Drogon as one number, such as 10913 for 1.9.13.
#pragma once

#include <drogon/version.h>

#define IDEMPOTENCY_DROGON_VERSION (MAJOR * 10000 + MINOR * 100 + PATCH)
#define IDEMPOTENCY_DROGON_HAS_MIDDLEWARES (IDEMPOTENCY_DROGON_VERSION >= 10905)
