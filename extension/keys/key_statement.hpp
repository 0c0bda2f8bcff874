// A statement for one key that keeps its plan, also if the table has partitions.
#pragma once

#include <memory>
#include <string>

#include "idempotency/core/uuid.hpp"
#include "pg/spi.hpp"

namespace idempotency {

/// PostgreSQL plans a statement on a partitioned table anew for each key, because a plan for all keys would lock all
/// partitions. With the bounds of the present interval as constants, it keeps a plan. So this class has a second
/// statement with those bounds, for the keys that were made in that interval.
class KeyStatement {
public:
    /// Makes a statement that lasts for the session. It is never destroyed, which would call SPI during exit().
    /// @param head the statement up to the end of its WHERE clause, as for pg::Statement
    /// @param tail the rest, such as FOR UPDATE
    [[nodiscard]] static KeyStatement& make(std::string head, std::string tail = {});

    /// Hold the result while it runs, because a trigger may ask for the statement of the next interval meanwhile.
    [[nodiscard]] std::shared_ptr<pg::Statement> for_key(const char* schema, const Uuid& key);

private:
    struct Plan;

    KeyStatement(std::string head, std::string tail);

    std::string head_;
    std::string tail_;
    std::shared_ptr<Plan> for_any_key_;
    std::shared_ptr<Plan> for_present_interval_;
};

}  // namespace idempotency
