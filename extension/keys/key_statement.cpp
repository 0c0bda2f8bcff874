// Chooses between the statement for any key, and that for the keys of the present partition.
#include "keys/key_statement.hpp"

#include <algorithm>
#include <cstdint>
#include <utility>

#include "keys/key_table.hpp"
#include "settings.hpp"

namespace idempotency {

/// The times of the keys in one partition, in milliseconds since 1970.
struct TimeSpan {  // NOLINT(misc-use-internal-linkage): KeyStatement::Plan has one
    std::int64_t from = 0;
    std::int64_t until = 0;  ///< exclusive

    bool operator==(const TimeSpan&) const = default;

    [[nodiscard]] bool contains(std::int64_t time) const noexcept { return from <= time && time < until; }
};

namespace {

/// @return an empty span if idempotency.partition_interval is invalid, which must fail the cleanup, but no request
TimeSpan present_interval() {
    try {
        const std::int64_t length = std::max<std::int64_t>(settings::partition_interval() / 1000, 1);
        const std::int64_t from = timestamptz_to_time_t(GetCurrentTimestamp()) * 1000 / length * length;
        return {from, from + length};
    } catch (const pg::ServerError& error) {
        if (error.sqlstate() != ERRCODE_INVALID_PARAMETER_VALUE) {
            throw;
        }
        return {};
    }
}

/// As an SQL literal. A UUIDv7 begins with 48 bits of milliseconds.
std::string lowest_key_at(std::int64_t time) {
    return pg::call([&] { return psprintf("'%012llx%020d'", static_cast<unsigned long long>(time), 0); });
}

/// More conditions for a WHERE clause.
std::string bounds_of(TimeSpan span) {
    return " AND key OPERATOR(pg_catalog.>=) " + lowest_key_at(span.from) + " AND key OPERATOR(pg_catalog.<) " +
           lowest_key_at(span.until);
}

bool has_partitions(const char* schema) {
    return pg::call([&] { return get_rel_relkind(keys_of(schema)); }) == RELKIND_PARTITIONED_TABLE;
}

}  // namespace

struct KeyStatement::Plan {
    explicit Plan(std::string query, TimeSpan given = {}) : sql(std::move(query)), span(given) {}
    ~Plan() { statement.free_plan(); }
    Plan(const Plan&) = delete;
    Plan& operator=(const Plan&) = delete;

    const std::string sql;
    const TimeSpan span;
    pg::Statement statement{sql.c_str()};
};

KeyStatement::KeyStatement(std::string head, std::string tail)
    : head_(std::move(head)), tail_(std::move(tail)), for_any_key_(std::make_shared<Plan>(head_ + tail_)) {}

KeyStatement& KeyStatement::make(std::string head, std::string tail) {
    // NOLINTNEXTLINE(cppcoreguidelines-owning-memory): see the header
    return *new KeyStatement(std::move(head), std::move(tail));
}

std::shared_ptr<pg::Statement> KeyStatement::for_key(const char* schema, const Uuid& key) {
    std::shared_ptr<Plan> plan = for_any_key_;
    if (has_partitions(schema)) {
        const TimeSpan present = present_interval();
        if (!for_present_interval_ || for_present_interval_->span != present) {
            for_present_interval_ = std::make_shared<Plan>(head_ + bounds_of(present) + tail_, present);
        }
        if (present.contains(key.unix_milliseconds())) {
            plan = for_present_interval_;
        }
    }
    return {plan, &plan->statement};
}

}  // namespace idempotency
