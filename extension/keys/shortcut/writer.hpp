// The table idempotency_keys, opened to find one row and to insert or update it.
#pragma once

#include <optional>

#include "idempotency/core/uuid.hpp"
#include "keys/shortcut/standard_tables.hpp"

namespace idempotency::shortcut {

/// Who writes, and what the SQL statement would ask of that role.
struct Access {
    Oid role;
    AclMode privileges;
};

/// Use it inside of pg::call, because its functions may raise server errors. It therefore has no destructor: call
/// close(), or else the error releases what it holds. Until close(), the current memory context is its own.
class Writer {
public:
    /// @param tables the caller has locked idempotency_keys
    /// @return nothing if a privilege is missing, or an index or the TOAST table is locked
    [[nodiscard]] static std::optional<Writer> open(const StandardTables& tables, Access access);
    void close();

    enum class Found {
        nothing,
        row,         ///< get() has its columns
        row_in_use,  ///< another open transaction has inserted, updated or deleted it
    };
    /// Looks for the latest version of a row, as ON CONFLICT does, but does not wait.
    [[nodiscard]] Found find(const Uuid& principal_id, const Uuid& key);

    [[nodiscard]] std::optional<Datum> get(Column column) const noexcept;
    void set(Column column, std::optional<Datum> value) noexcept;

    /// Inserts the columns as a new row, and locks its principal FOR KEY SHARE.
    /// @return false, without a row, if somebody else is inserting the key, or the principal is missing or in use
    [[nodiscard]] bool insert(const Uuid& principal_id);

    /// Replaces the row that find() has found with the columns.
    /// @param is_shared false if this transaction has inserted the row, so that nobody else can lock it
    /// @return false if another transaction has locked the row, or has changed it since
    [[nodiscard]] bool update(bool is_shared);

    [[nodiscard]] Oid table_id() const noexcept { return tables_.keys; }
    /// The ctid of the new row.
    [[nodiscard]] ItemPointerData position() const noexcept { return row_->tts_tid; }

private:
    Writer(const StandardTables& tables, Relation table);

    [[nodiscard]] bool insert_for(Relation principals, TupleTableSlot* principal);

    StandardTables tables_;
    Relation table_;
    EState* executor_;
    MemoryContext callers_memory_;
    TupleTableSlot* found_;
    TupleTableSlot* row_;  ///< the columns, which may point into found_
};

}  // namespace idempotency::shortcut
