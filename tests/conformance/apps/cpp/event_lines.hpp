// Writes each event into the log, where the conformance program looks for it.
#pragma once

#include <cstdio>
#include <idempotency/observer.hpp>
#include <string>

class EventLines : public idempotency::Observer {
public:
    void observe(const idempotency::Event& event) override {
        static constexpr const char* names[] = {"started",    "replayed", "refused",  "stored",
                                                "not_stored", "retried",  "in_doubt", "failed"};
        Observer::observe(event);
        std::fprintf(stderr, "conformance event: %s %d %s\n", names[static_cast<int>(event.kind)], event.status,
                     std::string(event.detail).c_str());
    }
};

inline EventLines event_lines;
