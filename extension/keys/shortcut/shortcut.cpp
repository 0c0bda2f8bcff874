// Decides whether the shortcut applies to a call, and gives each column the value that the SQL statement would. We
// leave out the CHECK, because we write only its two values, and the foreign key after an update, because principal_id
// never changes.
#include "keys/shortcut/shortcut.hpp"

#include "keys/citus.hpp"
#include "keys/shortcut/writer.hpp"
#include "keys/table_additions.hpp"
#include "pg/arguments.hpp"
#include "pg/compat.hpp"

namespace idempotency::shortcut {
namespace {

/// Whether a statement would be refused, or would do other work than usual, whatever its table is like.
bool is_unusual_moment() {
    return XactReadOnly || IsInParallelMode() || !ActiveSnapshotSet() ||
           SessionReplicationRole == SESSION_REPLICATION_ROLE_REPLICA ||  // which skips the foreign key
           ExecutorCheckPerms_hook != nullptr ||                          // as pgaudit and sepgsql set it
           citus::is_installed();
}

/// Locks the table as a write does. May raise a server error.
/// @return InvalidOid if there is none, or if that would wait
Oid try_lock_keys(const char* schema) {
    RangeVar name{};
    name.type = T_RangeVar;
    name.schemaname = const_cast<char*>(schema);
    name.relname = const_cast<char*>("idempotency_keys");
    return RangeVarGetRelidExtended(&name, RowExclusiveLock, RVR_MISSING_OK | RVR_SKIP_LOCKED, nullptr, nullptr);
}

/// Runs `work` with a Writer, inside of pg::call, if the shortcut applies.
/// @param what the work, for the debug message
/// @return whether the work has succeeded
template <typename Work>
bool with_writer(const char* what, const char* schema, Access access, Work work) {
    if (!pg::has_tested_executor || is_unusual_moment()) {
        return false;
    }
    const Oid keys = pg::call([&] { return try_lock_keys(schema); });
    const std::optional<StandardTables> tables = OidIsValid(keys) ? standard_tables(keys) : std::nullopt;
    return tables && pg::call([&] {
               CommandCounterIncrement();  // before and after, as SPI does
               std::optional<Writer> writer = Writer::open(*tables, access);
               if (!writer) {
                   return false;
               }
               const bool has_succeeded = work(*writer);
               writer->close();
               CommandCounterIncrement();
               if (has_succeeded) {
                   elog(DEBUG1, "pg_idempotency has taken the shortcut for a %s", what);
               }
               return has_succeeded;
           });
}

// The functions from here to claim() may raise server errors.

bool has_state(const Writer& writer, std::string_view state) {
    const std::optional<Datum> value = writer.get(Column::state);
    return value && pg::bytes_of(PointerGetDatum(PG_DETOAST_DATUM_PACKED(*value))) == state;
}

bool find_in_progress(Writer& writer, const Uuid& principal_id, const Uuid& key) {
    return writer.find(principal_id, key) == Writer::Found::row && has_state(writer, "in_progress");
}

bool is_of_attempt(const Writer& writer, const Uuid& attempt, std::int16_t status) {
    return writer.get(Column::resource_id).transform(pg::uuid_of) == attempt &&
           writer.get(Column::response_status).transform([](Datum value) { return DatumGetInt16(value); }) == status;
}

bool has_member(Jsonb* object, std::string_view name) {
    JsonbValue value{};
    return getKeyJsonValueFromContainer(&object->root, name.data(), static_cast<int>(name.size()), &value) != nullptr;
}

void fill_new_row(Writer& writer, const Request& request, const NewRow& row) {
    writer.set(Column::principal_id, pg::uuid_datum(request.principal_id));
    writer.set(Column::key, pg::uuid_datum(request.key));
    writer.set(Column::action, request.action);
    writer.set(Column::request_sha256, request.request_sha256);
    writer.set(Column::state, CStringGetTextDatum("in_progress"));
    writer.set(Column::response_status, row.response_status);
    writer.set(Column::response_body, row.response_body);
    writer.set(Column::resource_id, pg::uuid_datum(row.resource_id));
    writer.set(Column::created_at, TimestampTzGetDatum(request.called_at));
    writer.set(Column::expires_at, TimestampTzGetDatum(row.expires_at));
}

/// The columns of a completed row, copied into pg::entry_memory().
KeyColumns copy_completed_row(const Writer& writer) {
    const auto detoasted = [](Datum value) { return PointerGetDatum(PG_DETOAST_DATUM_COPY(value)); };
    const MemoryContext memory = MemoryContextSwitchTo(pg::entry_memory());
    const KeyColumns columns{true,
                             writer.get(Column::request_sha256).transform(detoasted),
                             writer.get(Column::response_status),
                             writer.get(Column::response_body).transform(detoasted),
                             writer.get(Column::resource_id).transform(pg::uuid_of),
                             writer.get(Column::created_at),
                             writer.get(Column::expires_at)};
    MemoryContextSwitchTo(memory);
    return columns;
}

}  // namespace

// A Writer finds the latest version of a row. If another transaction has written that version, then it is the one that
// a statement would see only under READ COMMITTED.

Claimed claim(const char* schema, const Request& request, const NewRow& row) {
    Claimed claimed;
    with_writer("claim", schema, {GetUserId(), ACL_SELECT | ACL_INSERT}, [&](Writer& writer) {
        const Writer::Found found = writer.find(request.principal_id, request.key);
        if (found == Writer::Found::nothing) {
            fill_new_row(writer, request, row);
            if (writer.insert(request.principal_id)) {
                claimed = Inserted{writer.table_id(), writer.position()};
            }
        } else if (found == Writer::Found::row && !IsolationUsesXactSnapshot() && has_state(writer, "completed")) {
            claimed = copy_completed_row(writer);
        }
        return !std::holds_alternative<std::monostate>(claimed);
    });
    return claimed;
}

bool complete(const char* schema, const StartedRow& started, const Uuid& principal_id, const Uuid& key,
              const Response& response) {
    if (started.is_attempt && IsolationUsesXactSnapshot()) {
        return false;
    }
    return with_writer("completion", schema, {GetUserId(), ACL_SELECT | ACL_UPDATE}, [&](Writer& writer) {
        if (!find_in_progress(writer, principal_id, key) ||
            (started.marked_by && !is_of_attempt(writer, *started.marked_by, STATUS_MARKED))) {
            return false;
        }
        writer.set(Column::state, CStringGetTextDatum("completed"));
        writer.set(Column::response_status, Int16GetDatum(response.status));
        writer.set(Column::response_body, response.body);
        writer.set(Column::resource_id, pg::uuid_datum(response.resource_id));
        if (const std::optional<TimestampTz> end = started.new_end()) {
            writer.set(Column::expires_at, TimestampTzGetDatum(*end));
        }
        return writer.update(started.is_attempt);
    });
}

bool mark(const char* schema, Oid owner, const Uuid& principal_id, const Uuid& key, const Uuid& attempt) {
    if (IsolationUsesXactSnapshot()) {
        return false;
    }
    return with_writer("mark", schema, {owner, ACL_SELECT | ACL_UPDATE}, [&](Writer& writer) {
        if (!find_in_progress(writer, principal_id, key) || !is_of_attempt(writer, attempt, STATUS_UNMARKED)) {
            return false;
        }
        const std::optional<Datum> body = writer.get(Column::response_body);
        Jsonb* const times = body ? DatumGetJsonbP(*body) : nullptr;
        if (times == nullptr || !JB_ROOT_IS_OBJECT(times) || has_member(times, "first_status")) {
            return false;
        }
        writer.set(Column::response_status, Int16GetDatum(STATUS_MARKED));
        if (!has_member(times, "case_expires")) {
            writer.set(Column::expires_at, TimestampTzGetDatum(DT_NOEND));
        }
        return writer.update(true);
    });
}

}  // namespace idempotency::shortcut
