// Sees which tables the application changes. It puts a trigger on each one, and keeps all else in the schema
// idempotency_verify.
#pragma once

#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "idempotency/pool.hpp"

namespace verify {

using Tables = std::set<std::string>;

/// The rows that were committed in some period, by their tables.
struct Changes {
    Tables keyed;     ///< by a transaction that had claimed a key
    Tables marked;    ///< with or after the mark of a key with own commits, or after its response was stored
    Tables outside;   ///< in any other way
    Tables sessions;  ///< as outside, in a store of sessions. A framework saves those around each handler.
    /// Of the setting bookkeeping_tables, by a handler with own commits. A retry may repeat those rows.
    Tables bookkeeping;

    int commits = 0;        ///< the transactions of marked, outside and bookkeeping, apart from sessions
    int inner_commits = 0;  ///< of the handler, which one transaction of a key has turned into savepoints

    /// The table that a transaction with a key has written last, even if it has rolled back. It can be empty.
    std::string last_keyed_write;

    bool has_own_commits = false;  ///< a key was claimed for a handler with own commits
    bool has_freed_mark = false;   ///< such a key was deleted although it had its mark
};

/// The limits of a run that are particular to its database.
struct Gaps {
    Tables unwatched;     ///< our role may not create a trigger on them
    Tables unattributed;  ///< they have changed while no request was being checked
};

enum class Removal {
    complete,
    keys_are_locked  ///< the schema and the trigger on the keys are still there
};

/// All functions throw idempotency::Error if the database refuses.
class Watch {
public:
    /// Connects, and removes the triggers of a run that was killed. It fails if another run is using the database.
    /// @param ignored names of tables, in which * stands for any text
    Watch(const std::string& conninfo, const std::vector<std::string>& ignored);

    /// Starts a trial, and watches the tables that are new. Tests may have built the schema again.
    void reset();

    /// The changes since the last call of this function or of reset().
    /// @throws std::runtime_error also if they are own commits, and we could not watch the marks
    [[nodiscard]] Changes take();

    /// Call it after the last trial. It does not throw, so a lost database does not cost the report.
    [[nodiscard]] Gaps gaps();

    /// Removes the triggers and the schema.
    Removal remove();

private:
    void drop_changes();
    idempotency::Rows run(std::string_view sql, const std::vector<idempotency::Parameter>& parameters = {});

    idempotency::Pool pool_;
    std::string ignored_;  ///< as a JSON array
    Gaps gaps_;
};

}  // namespace verify
