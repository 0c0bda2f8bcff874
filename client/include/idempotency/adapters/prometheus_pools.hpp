// The loans and waiters of each Pool as metrics of prometheus-cpp.
// It is apart from prometheus.hpp, because a program with a driver of its own has no Pool.
#pragma once

#include <prometheus/collectable.h>
#include <prometheus/metric_family.h>

#include <map>
#include <stdexcept>
#include <string>
#include <vector>

#include "idempotency/pool.hpp"

namespace idempotency {

/// Exports Pool::usage() as the gauges idempotency_pool_loans and idempotency_pool_waiters, with the label `pool`. It
/// reads the pools at each scrape, so they must outlive the last scrape. Declare the exposer after them:
///
///     Pool pool("dbname=shop");
///     const auto pools = std::make_shared<PrometheusPools>();
///     pools->add("main", pool);
///     prometheus::Exposer exposer("127.0.0.1:9464");
///     exposer.RegisterCollectable(pools);
///
/// Use one object for all pools of a process, because a scrape must name each metric only once.
class PrometheusPools final : public prometheus::Collectable {
public:
    /// Exports a pool under this name. Call it before the first scrape, because it is not thread-safe.
    /// @throws std::invalid_argument if another pool has the name
    void add(const std::string& name, const Pool& pool) {
        if (!pools_.emplace(name, &pool).second) {
            throw std::invalid_argument("two pools have the name " + name);
        }
    }
    /// A temporary pool would be gone before the scrape.
    void add(const std::string& name, const Pool&& pool) = delete;

    /// The present values, for an exposer or a prometheus::TextSerializer.
    [[nodiscard]] std::vector<prometheus::MetricFamily> Collect() const override {
        constexpr auto type = prometheus::MetricType::Gauge;
        prometheus::MetricFamily loans{"idempotency_pool_loans", "Connections that are in use.", type, {}};
        prometheus::MetricFamily waiters{"idempotency_pool_waiters", "Callers that wait for a connection.", type, {}};
        for (const auto& [name, pool] : pools_) {
            const Pool::Usage usage = pool->usage();
            loans.metric.push_back(gauge(name, usage.loans));
            waiters.metric.push_back(gauge(name, usage.waiters));
        }
        return {loans, waiters};
    }

private:
    static prometheus::ClientMetric gauge(const std::string& pool, std::size_t value) {
        prometheus::ClientMetric metric;
        metric.label = {{"pool", pool}};
        metric.gauge.value = static_cast<double>(value);
        return metric;
    }

    std::map<std::string, const Pool*> pools_;
};

}  // namespace idempotency
