// Which symbols the shared libraries export. They are built with -fvisibility=hidden.
#pragma once

/// Marks a public class or function.
#define IDEMPOTENCY_EXPORT __attribute__((visibility("default")))

/// Hides a private class that is nested in a public class, and would otherwise be exported with it.
#define IDEMPOTENCY_HIDDEN __attribute__((visibility("hidden")))
