// Sees which tables the application changes. It puts a trigger on each one, and keeps all else in the schema idempotency_verify.
#pragma once

#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "idempotency/pool.hpp"

namespace verify {

using Tables = std::set<std::string>;

/// The tables in which rows were committed.
struct Changes {
    Tables keyed;    ///< by a transaction that had claimed a key
    Tables outside;  ///< by any other one

    [[nodiscard]] bool empty() const noexcept { return keyed.empty() && outside.empty(); }
};

/// All functions throw idempotency::Error if the database refuses.
class Watch {
public:
    /// Connects, and removes the triggers of a run that was killed. It fails if another run is using the database.
    /// @param ignored names of tables, in which * stands for any text
    Watch(const std::string& conninfo, const std::vector<std::string>& ignored);

    /// Forgets all changes so far, and watches the tables that are new. Tests may have built the schema again.
    void reset();

    /// The changes since the last call of this function or of reset().
    [[nodiscard]] Changes take();

    /// Removes the triggers and the schema.
    void remove();

    /// The tables on which our role may not create a trigger.
    [[nodiscard]] const Tables& unwatched() const noexcept { return unwatched_; }

private:
    idempotency::Rows run(std::string_view sql, const std::vector<idempotency::Parameter>& parameters = {});

    idempotency::Pool pool_;
    std::string ignored_;  ///< as a JSON array
    Tables unwatched_;
};

}  // namespace verify
