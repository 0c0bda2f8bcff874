// The events of the stage as metrics of prometheus-cpp.
#pragma once

#include <prometheus/counter.h>
#include <prometheus/histogram.h>
#include <prometheus/registry.h>

#include <string>

#include "idempotency/observer.hpp"

namespace idempotency {

/// Give it to StageOptions::observer. Failures still go to standard error.
/// idempotency_events_total counts events by `action`, `event` (started, replayed, refused, stored, not_stored, retried, in_doubt, failed)
/// and `status`. An event also has the label `detail` if that is "outcome_unknown" or "lost_key".
/// idempotency_claim_seconds is how long claims took, the wait for a first request included.
///
/// Prometheus sees no increase in a series that begins with its first event, so alert on these two counters, which
/// begin at 0. client/prometheus/alerts.yml has the rules, and is installed in share/idempotency/prometheus.
/// - idempotency_failures_total counts the event `failed`.
/// - idempotency_unknown_outcomes_total counts retries that were refused with outcome_unknown, because this process
///   lacks the secret of their key, or because the first request had its own commits and may have written.
class PrometheusObserver : public Observer {
public:
    /// @param registry must outlive the observer
    explicit PrometheusObserver(prometheus::Registry& registry)
        : events_(prometheus::BuildCounter()
                      .Name("idempotency_events_total")
                      .Help("What happened to keyed requests.")
                      .Register(registry)),
          claim_seconds_(prometheus::BuildHistogram()
                             .Name("idempotency_claim_seconds")
                             .Help("Duration of claims, the wait for a first request included.")
                             .Register(registry)),
          failures_(counter_at_zero(registry, "idempotency_failures_total", "Events of the kind failed.")),
          unknown_outcomes_(counter_at_zero(registry, "idempotency_unknown_outcomes_total",
                                            "Retries that were refused for a missing secret or an open case.")) {}

    void observe(const Event& event) override {
        static constexpr const char* names[] = {"started",    "replayed", "refused",  "stored",
                                                "not_stored", "retried",  "in_doubt", "failed"};
        Observer::observe(event);
        prometheus::Labels labels{{"action", std::string(event.action)},
                                  {"event", names[static_cast<int>(event.kind)]},
                                  {"status", std::to_string(event.status)}};
        if (event.detail == Event::outcome_unknown || event.detail == Event::lost_key) {
            labels.emplace("detail", event.detail);
        }
        events_.Add(labels).Increment();
        if (event.kind == Event::Kind::failed) {
            failures_.Increment();
        } else if (event.kind == Event::Kind::refused && event.detail == Event::outcome_unknown) {
            unknown_outcomes_.Increment();
        }
        if (event.claim_duration.count() > 0) {
            static const prometheus::Histogram::BucketBoundaries seconds{
                0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10};
            claim_seconds_.Add({{"action", std::string(event.action)}}, seconds)
                .Observe(std::chrono::duration<double>(event.claim_duration).count());
        }
    }

private:
    static prometheus::Counter& counter_at_zero(prometheus::Registry& registry, const char* name, const char* help) {
        return prometheus::BuildCounter().Name(name).Help(help).Register(registry).Add({});
    }

    prometheus::Family<prometheus::Counter>& events_;
    prometheus::Family<prometheus::Histogram>& claim_seconds_;
    prometheus::Counter& failures_;
    prometheus::Counter& unknown_outcomes_;
};

}  // namespace idempotency
