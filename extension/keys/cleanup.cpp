// idempotency_cleanup: deletes expired keys, batch after batch. If the table is partitioned, this maintains its partitions first.
#include <algorithm>
#include <string>
#include <vector>

#include "keys/key_table.hpp"
#include "pg/as_owner.hpp"
#include "pg/local_settings.hpp"
#include "settings.hpp"
#include "sqlstates.hpp"

namespace idempotency {
namespace {

/// What the cleanup has deleted so far.
struct Deleted {
    int64 keys = 0;        ///< one by one, so without those of emptied partitions
    int64 open_cases = 0;  ///< keys with an unknown outcome, including those of emptied partitions
};

/// The condition of idempotency_state_of_attempt, which we must not call as the table's owner. A key that has expired
/// cannot be running, so time plays no part.
constexpr const char* is_open_case = "state = 'in_progress' AND response_status = " SQL_STATUS_MARKED
                                     " AND NOT response_body @? '$.first_status ? (@ < 500 && @ != 408)'";

std::int64_t batch_size_of(const pg::Arguments& arguments) {
    if (arguments.is_null(0)) {
        return settings::cleanup_batch_size();
    }
    const int batch_size = arguments.integer(0, "batch_size");
    if (batch_size < 1) {
        pg::fail(ERRCODE_INVALID_PARAMETER_VALUE, "batch_size must be positive", {},
                 "Leave it out to use idempotency.cleanup_batch_size.");
    }
    return batch_size;
}

void require_own_transaction(FunctionCallInfo fcinfo) {
    const bool may_commit = fcinfo->context != nullptr && IsA(fcinfo->context, CallContext) &&
                            !reinterpret_cast<CallContext*>(fcinfo->context)->atomic;
    if (!may_commit) {
        pg::fail(ERRCODE_ACTIVE_SQL_TRANSACTION, "idempotency_cleanup cannot run inside a transaction block",
                 "It commits after every batch.", "Run CALL idempotency_cleanup() on its own.");
    }
}

/// A column of the row that the last statement returned, for which NULL is an error.
Datum required_column(int number) {
    const std::optional<Datum> value = pg::column(number);
    if (!value) {
        pg::fail(ERRCODE_NULL_VALUE_NOT_ALLOWED, "a statement of the cleanup has returned an unexpected null",
                 "The null is in column " + std::to_string(number) + ".",
                 "Check that nobody has replaced a function of pg_idempotency.");
    }
    return *value;
}

/// The table idempotency_keys, or one of its partitions. It holds until the end of the transaction that has locked it.
struct Table {
    std::string schema;  ///< quoted
    std::string name;    ///< with the schema
    Oid oid = InvalidOid;
    Oid owner = InvalidOid;
    char kind = '\0';
};

/// @param oid of a table that is locked
Table table_of(Oid oid) {
    Table table{.schema = {}, .name = {}, .oid = oid};
    const char* schema = nullptr;
    const char* name = nullptr;
    pg::call([&] {
        Relation relation = table_open(oid, NoLock);
        schema = quote_identifier(get_namespace_name(RelationGetNamespace(relation)));
        name = pg::name_of(relation);
        table.owner = relation->rd_rel->relowner;
        table.kind = relation->rd_rel->relkind;
        table_close(relation, NoLock);
    });
    table.schema = schema;
    table.name = name;
    return table;
}

/// Finds the table, and locks it against a new owner until the end of the transaction.
Table lock_table(Oid function) {
    const char* const schema = schema_of(function);
    const Oid oid = pg::call([&] { return lock_keys(schema); });
    if (!OidIsValid(oid)) {
        const std::string quoted = pg::call([&] { return quote_identifier(schema); });
        pg::fail(sqlstates::table_not_expected, "table idempotency_keys is missing",
                 "The extension looks for it in its own schema, as " + quoted + ".idempotency_keys.",
                 hint_to_install(schema));
    }
    Table table = table_of(oid);
    // An application may have a table of the same name, with rows that expire too.
    for (const char* column : {"principal_id", "key", "request_sha256", "response_status", "expires_at"}) {
        if (pg::call([&] { return get_attnum(oid, column); }) == InvalidAttrNumber) {
            pg::fail(sqlstates::table_not_expected, "table idempotency_keys has an unexpected definition",
                     table.name + " has no column " + column + ", so the cleanup deletes nothing.",
                     hint_to_install(schema));
        }
    }
    return table;
}

/// Locks the table or the partition whose keys are deleted one by one.
/// @param oid as an earlier transaction has found it
/// @return nothing if it has no rows of its own, or no longer belongs to `table`
std::optional<Table> lock_table_with_rows(const Table& table, Oid oid) {
    if (table.kind != RELKIND_PARTITIONED_TABLE) {
        return table;
    }
    const bool has_rows = pg::call([&] {
        Relation partition = try_table_open(oid, RowExclusiveLock);
        if (partition == nullptr) {
            return false;
        }
        List* const ancestors = get_partition_ancestors(oid);
        const bool found = list_member_oid(ancestors, table.oid) && partition->rd_rel->relkind == RELKIND_RELATION &&
                           RelationGetNumberOfBlocks(partition) > 0;
        list_free(ancestors);
        table_close(partition, NoLock);
        return found;
    });
    return has_rows ? std::optional(table_of(oid)) : std::nullopt;
}

/// Each batch and each partition has a transaction of its own, in which it finds its table again.
void begin_transaction() {
    pg::call([] {
        CHECK_FOR_INTERRUPTS();
        SPI_commit();
        // Each statement has to see what was committed while it waited for a lock.
        XactIsoLevel = XACT_READ_COMMITTED;
    });
}

/// No superuser owns the table after an installation, but a restore or REASSIGN OWNED can give it to one.
void refuse_triggers_of_superuser(const Table& table) {
    // An internal trigger that fires on DELETE (8) belongs to a foreign key, and fires the triggers of another table.
    if (pg::call([&] { return superuser_arg(table.owner); }) &&
        pg::execute("SELECT FROM pg_trigger WHERE tgenabled <> 'D' AND (NOT tgisinternal OR tgtype & 8 <> 0)"
                    " AND (tgrelid = $1 OR tgrelid IN (SELECT relid FROM pg_partition_tree($1)))",
                    {{REGCLASSOID, ObjectIdGetDatum(table.oid)}}) > 0) {
        pg::fail(
            ERRCODE_INSUFFICIENT_PRIVILEGE, "the cleanup would run a trigger as a superuser",
            "The cleanup acts as the owner of the table idempotency_keys, who is a superuser.",
            "To give the table a safe owner, let a superuser run: SELECT " + table.schema + ".idempotency_install();");
    }
}

/// Runs `step` with the privileges of the table's owner: triggers and default values of the table may run code of its owner.
/// No policy applies, even a forced one, because it would hide the expired keys of all other principals.
template <typename Step>
void run_as_owner(const Table& table, Step step) {
    const pg::AsOwner as_owner(table.owner, SECURITY_NOFORCE_RLS);
    const pg::LocalSettings settings;
    settings.set("lock_timeout", "50ms");   // requests never wait longer behind the cleanup
    settings.set("jit", "off");             // the next settings make a cheap plan look expensive
    settings.set("enable_seqscan", "off");  // read expires_at by its index, however old the planner's statistics are
    settings.set("enable_bitmapscan", "off");
    settings.set("enable_sort", "off");
    refuse_triggers_of_superuser(table);
    step();
    SPI_freetuptable(SPI_tuptable);  // else every step would take memory until the procedure ends
}

/// Adds and empties partitions, one after the other.
void maintain_partitions(Oid function, TimestampTz now, Deleted& deleted) {
    int added = 0;
    int emptied = 0;
    for (std::optional<Uuid> reached = Uuid{}; reached;) {
        begin_transaction();
        const Table table = lock_table(function);
        const Uuid previous = *reached;
        run_as_owner(table, [&] {
            pg::execute(
                "SELECT reached::pg_catalog.uuid, added::pg_catalog.int4, emptied::pg_catalog.int4,"
                " coalesce(nullif(current_setting('idempotency_cleanup.open_cases', true), ''), '0')::int8 FROM " +
                    table.schema + ".idempotency_maintain_partition($1, $2, $3)",
                {{REGCLASSOID, ObjectIdGetDatum(table.oid)}, {TIMESTAMPTZOID, TimestampTzGetDatum(now)}, previous});
            const std::optional<Datum> next = pg::column(1);
            reached = next ? std::optional(pg::uuid_of(*next)) : std::nullopt;
            added += DatumGetInt32(required_column(2));
            emptied += DatumGetInt32(required_column(3));
            deleted.open_cases += DatumGetInt64(required_column(4));
        });
    }
    pg::call([&] { ereport(NOTICE, errmsg("partitions of idempotency_keys added: %d, emptied: %d", added, emptied)); });
}

/// Drops the partitions that are empty. Now and then, this makes new requests wait until the running ones have ended.
void drop_partitions(Oid function) {
    begin_transaction();
    const Table table = lock_table(function);
    const int wait_ms = std::min(1000, settings::wait_timeout() / 2);  // a request fails after wait_timeout
    run_as_owner(table, [&] {
        pg::execute("SELECT " + table.schema + ".idempotency_drop_partitions($1, $2)",
                    {{REGCLASSOID, ObjectIdGetDatum(table.oid)}, {INT4OID, Int32GetDatum(wait_ms)}});
    });
}

/// The keys of `part`, as the name of a table and a WHERE clause, in a form that the owner of `table` may delete.
///
/// A superuser may have added a partition by hand. Acting as its owner would run the table's triggers as that
/// superuser, so we reach such a partition through the table. Its bounds keep the statement out of all others.
std::string keys_in(const Table& part, const Table& table) {
    if (part.owner == table.owner) {
        return part.name + " WHERE true";
    }
    pg::execute("SELECT coalesce(pg_get_partition_constraintdef($1), 'true')", {{OIDOID, ObjectIdGetDatum(part.oid)}});
    const std::string bounds(pg::bytes_of(required_column(1)));
    return table.name + " WHERE tableoid = '" + std::to_string(part.oid) + "' AND " + bounds;
}

std::string sql_to_delete_batch(const std::string& keys) {
    return "WITH deleted AS (DELETE FROM " + keys + " AND ctid OPERATOR(pg_catalog.=) ANY (ARRAY(SELECT ctid FROM " +
           keys +
           " AND expires_at OPERATOR(pg_catalog.>=) $1 AND expires_at OPERATOR(pg_catalog.<=) $2"
           " ORDER BY expires_at LIMIT $3 FOR UPDATE SKIP LOCKED))"
           " RETURNING expires_at::pg_catalog.timestamptz AS expires_at, " +
           is_open_case +
           " AS is_open_case)"
           " SELECT pg_catalog.count(*), pg_catalog.max(expires_at), pg_catalog.count(*) FILTER (WHERE is_open_case)"
           " FROM deleted";
}

/// Deletes the keys that expired in some time, in batches. Keys that another transaction uses are passed over.
void delete_expired(Oid function, Oid oid, TimestampTz from, TimestampTz until, std::int64_t batch_size,
                    Deleted& deleted) {
    for (std::int64_t batch = batch_size; batch == batch_size; deleted.keys += batch) {
        begin_transaction();
        const Table table = lock_table(function);
        const std::optional<Table> locked = lock_table_with_rows(table, oid);
        if (!locked) {
            break;
        }
        const Table& part = *locked;
        run_as_owner(table, [&] {
            const std::string keys = keys_in(part, table);
            pg::execute(sql_to_delete_batch(keys), {{TIMESTAMPTZOID, TimestampTzGetDatum(from)},
                                                    {TIMESTAMPTZOID, TimestampTzGetDatum(until)},
                                                    {INT8OID, Int64GetDatum(batch_size)}});
            batch = DatumGetInt64(required_column(1));
            deleted.open_cases += DatumGetInt64(required_column(3));
            // From the latest key of this batch on: the index still has entries of the deleted ones before it.
            from = DatumGetTimestampTz(pg::column(2).value_or(TimestampTzGetDatum(from)));
        });
    }
}

/// Deletes all expired keys of a table that Citus has distributed. Each server deletes those of its shards, in batches.
void delete_on_shards(Oid function, TimestampTz now, int64 batch_size, Deleted& deleted) {
    const std::string command = pg::call([&] {
        return psprintf(
            "WITH deleted AS (DELETE FROM %%1$s WHERE ctid = ANY (ARRAY(SELECT ctid FROM %%1$s WHERE expires_at <= %s"
            " ORDER BY expires_at LIMIT " INT64_FORMAT
            " FOR UPDATE SKIP LOCKED)) RETURNING %s AS is_open_case)"
            " SELECT ARRAY[count(*), count(*) FILTER (WHERE is_open_case)] FROM deleted",
            quote_literal_cstr(timestamptz_to_str(now)), batch_size, is_open_case);
    });
    std::string failures;
    for (std::int64_t largest = batch_size; largest == batch_size;) {
        begin_transaction();
        const Table table = lock_table(function);
        run_as_owner(table, [&] {
            pg::execute(
                "SELECT sum(counts[1])::int8, max(counts[1]), sum(counts[2])::int8,"
                " coalesce(string_agg(DISTINCT result, '; ') FILTER (WHERE NOT success), '')"
                " FROM (SELECT *, CASE WHEN success THEN result::int8[] ELSE '{0, 0}' END AS counts"
                " FROM run_command_on_shards($1, $2)) AS shards",
                {{REGCLASSOID, ObjectIdGetDatum(table.oid)}, command});
            deleted.keys += DatumGetInt64(required_column(1));
            largest = DatumGetInt64(required_column(2));
            deleted.open_cases += DatumGetInt64(required_column(3));
            failures = pg::bytes_of(required_column(4));
        });
    }
    // Only now, so that one worker that is down does not keep the others from being cleaned.
    if (!failures.empty()) {
        pg::fail(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
                 "the cleanup could not delete the expired keys of every shard",
                 "It has deleted " + std::to_string(deleted.keys) + " keys. Citus reports: " + failures,
                 "Check that all workers are running. The next cleanup deletes the rest.");
    }
}

bool is_distributed(const Table& table) {
    return pg::execute("SELECT WHERE pg_catalog.to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL") > 0 &&
           pg::execute("SELECT FROM pg_catalog.pg_dist_partition WHERE logicalrelid OPERATOR(pg_catalog.=) $1",
                       {{REGCLASSOID, ObjectIdGetDatum(table.oid)}}) > 0;
}

/// Deletes all expired keys. While an old transaction runs, the index keeps the entries of keys that were deleted before, and each search reads them again.
/// So this goes back from now in growing steps, and leaves the rest to the next cleanup if a step takes a second for nothing.
void delete_all_expired(Oid function, Oid oid, TimestampTz now, std::int64_t batch_size, Deleted& deleted) {
    constexpr std::int64_t last_step = 365 * USECS_PER_DAY;
    TimestampTz until = now;
    for (std::int64_t step = 5 * USECS_PER_MINUTE; until != DT_NOBEGIN; step *= 2) {
        const TimestampTz from = step < last_step ? until - step : DT_NOBEGIN;
        const TimestampTz began = GetCurrentTimestamp();
        const std::int64_t keys_before = deleted.keys;
        delete_expired(function, oid, from, until, batch_size, deleted);
        if (deleted.keys == keys_before && GetCurrentTimestamp() - began > USECS_PER_SEC) {
            break;
        }
        until = from;
    }
}

/// Deletes the expired keys that have not gone with their partition. A single live key keeps a partition, and the first one can get such keys for ever.
void delete_in_partitions(Oid function, TimestampTz now, std::int64_t batch_size, Deleted& deleted) {
    begin_transaction();
    const Table table = lock_table(function);
    const Oid default_partition = pg::call([&] { return get_default_partition_oid(table.oid); });
    const List* const tree = pg::call([&] { return find_all_inheritors(table.oid, NoLock, nullptr); });
    std::vector<Oid> partitions;
    for (int i = 1; i < list_length(tree); ++i) {  // the first one is the table itself
        partitions.push_back(list_nth_oid(tree, i));
    }

    // Emptying a partition costs far less, so its keys wait for that. With one ttl, the last key expires an interval after the first.
    // A request that comes late, or an attempt with own commits, can add a day. The doctor allows the same time.
    TimestampTz overdue = DT_NOBEGIN;
    run_as_owner(table, [&] {
        pg::execute("SELECT $1 - current_setting('idempotency.partition_interval')::interval - interval '24 hours'",
                    {{TIMESTAMPTZOID, TimestampTzGetDatum(now)}});
        overdue = DatumGetTimestampTz(required_column(1));
    });

    for (const Oid partition : partitions) {
        delete_all_expired(function, partition, partition == default_partition ? now : overdue, batch_size, deleted);
    }
}

void clean_up(Oid function, TimestampTz now, std::int64_t batch_size, Deleted& deleted) {
    const Table table = lock_table(function);
    if (table.kind == RELKIND_PARTITIONED_TABLE) {
        maintain_partitions(function, now, deleted);
        drop_partitions(function);
        delete_in_partitions(function, now, batch_size, deleted);
    } else if (is_distributed(table)) {
        delete_on_shards(function, now, batch_size, deleted);
    } else {
        delete_all_expired(function, table.oid, now, batch_size, deleted);
    }
}

void warn_of_open_cases(const Deleted& deleted) {
    if (deleted.open_cases == 0) {
        return;
    }
    pg::call([&] {
        ereport(WARNING,
                errmsg("expired idempotency keys with an unknown outcome deleted: " INT64_FORMAT, deleted.open_cases),
                errdetail("Nobody has settled these cases, so a retry would now run its request again."),
                errhint("To keep cases longer, raise idempotency.unknown_outcome_ttl, and call "
                        "idempotency_prolong_cases for the existing ones."));
    });
}

}  // namespace
}  // namespace idempotency

PG_ENTRY(idempotency_cleanup, VOIDOID, INT4OID) {
    using namespace idempotency;
    const std::int64_t batch_size = batch_size_of(pg::Arguments(fcinfo));
    require_own_transaction(fcinfo);
    const pg::Spi spi(SPI_OPT_NONATOMIC);
    const Oid function = fcinfo->flinfo->fn_oid;
    // A request may outlive its key, and a retry that waits for it has to find the response: the key stays for as long as a retry waits.
    const TimestampTz now = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), -settings::wait_timeout());
    Deleted deleted;
    try {
        clean_up(function, now, batch_size, deleted);
    } catch (...) {
        warn_of_open_cases(deleted);  // the earlier batches are committed
        throw;
    }
    warn_of_open_cases(deleted);
    pg::call([&] { ereport(NOTICE, errmsg("expired idempotency keys deleted: " INT64_FORMAT, deleted.keys)); });
    return Datum{};
}
