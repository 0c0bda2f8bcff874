// Which symbols the shared libraries export. They are built with -fvisibility=hidden.
#pragma once

/// Marks a public class or function.
#define IDEMPOTENCY_EXPORT __attribute__((visibility("default")))

/// Marks a private class inside of a public one, which would be exported with it.
#define IDEMPOTENCY_HIDDEN __attribute__((visibility("hidden")))
