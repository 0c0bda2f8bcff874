// The table idempotency_keys: the statements for one key, and what their errors mean.
#include "keys/key_table.hpp"

#include <cstring>

#include "core/long_numbers.hpp"
#include "json/json_reader.hpp"
#include "keys/key_statement.hpp"
#include "keys/sealed.hpp"
#include "keys/shortcut/shortcut.hpp"
#include "keys/table_additions.hpp"
#include "keys/version_check.hpp"
#include "pg/arguments.hpp"
#include "pg/local_settings.hpp"
#include "sqlstates.hpp"

namespace idempotency {
namespace {

/// Notes where an error of one of our statements comes from, in every language of its message.
class ErrorSource {
public:
    ErrorSource() noexcept { error_context_stack = &frame_; }
    ~ErrorSource() { error_context_stack = frame_.previous; }
    ErrorSource(const ErrorSource&) = delete;
    ErrorSource& operator=(const ErrorSource&) = delete;

    /// The foreign key's check, or a trigger of somebody else. They run deeper than the statement itself.
    [[nodiscard]] bool is_trigger() const noexcept { return in_trigger_; }

private:
    static int trigger_depth() {
        LOCAL_FCINFO(call, 0);
        InitFunctionCallInfoData(*call, nullptr, 0, InvalidOid, nullptr, nullptr);
        return DatumGetInt32(pg_trigger_depth(call));
    }
    static void note(void* self) {
        auto& source = *static_cast<ErrorSource*>(self);
        source.in_trigger_ = trigger_depth() > source.depth_;
    }

    ErrorContextCallback frame_{error_context_stack, note, this};
    int depth_ = trigger_depth();
    bool in_trigger_ = false;
};

/// The server could not parse or plan our statement. Code of the table's owner, such as an index expression, can raise
/// the same SQLSTATEs.
bool shows_unexpected_table(const ErrorData& error) {
    switch (error.sqlerrcode) {
        case ERRCODE_UNDEFINED_TABLE:
        case ERRCODE_UNDEFINED_COLUMN:
        case ERRCODE_UNDEFINED_FUNCTION:
        case ERRCODE_DATATYPE_MISMATCH:
        case ERRCODE_CANNOT_COERCE:
        case ERRCODE_INVALID_TEXT_REPRESENTATION:
            return error.internalquery != nullptr && std::strstr(error.internalquery, ".idempotency_keys") != nullptr;
        case ERRCODE_INVALID_COLUMN_REFERENCE:  // no unique constraint on (principal_id, key), if there is no detail
            return error.detail == nullptr;
        case ERRCODE_WRONG_OBJECT_TYPE:
        case ERRCODE_FEATURE_NOT_SUPPORTED:  // a rule, or a foreign table
        case ERRCODE_NOT_NULL_VIOLATION:     // a column that is not ours
        case ERRCODE_GENERATED_ALWAYS:
            return true;
        default:
            return false;
    }
}

/// A partition for the key was made while its row was on the way to the default partition. A check constraint would
/// have a name.
bool shows_new_partition(const pg::ServerError& error) {
    return error.sqlstate() == ERRCODE_CHECK_VIOLATION && error.data() != nullptr &&
           error.data()->constraint_name == nullptr;
}

/// Two requests inserted the key at the same moment, while somebody builds a unique index on it. ON CONFLICT does not
/// know such an index yet.
bool shows_new_index(const pg::ServerError& error) {
    return error.sqlstate() == ERRCODE_UNIQUE_VIOLATION && error.data() != nullptr && error.data()->detail != nullptr &&
           std::strstr(error.data()->detail, "(principal_id, key)=") != nullptr;
}

[[noreturn]] void fail_as_in_progress() {
    pg::fail(sqlstates::request_in_progress, "the first request with this key is still running",
             "Another transaction is using the key, and the wait for it reached lock_timeout.",
             "Roll back, and retry later with the same key.");
}

/// Says in our own words what an error of one of our statements means, or raises it again as it is.
[[noreturn]] void explain(const pg::ServerError& error, const ErrorSource& source, const char* schema) {
    if (error.sqlstate() == ERRCODE_LOCK_NOT_AVAILABLE && !source.is_trigger()) {
        fail_as_in_progress();
    }
    if (!source.is_trigger() && shows_new_partition(error)) {
        pg::fail(ERRCODE_T_R_SERIALIZATION_FAILURE, "the partition for this key was added at the same moment",
                 "idempotency_cleanup added it.", "Run the transaction again.");
    }
    if (!source.is_trigger() && shows_new_index(error)) {
        pg::fail(ERRCODE_T_R_SERIALIZATION_FAILURE, "another request inserted this key at the same moment",
                 "A unique index on the table idempotency_keys is being built.", "Run the transaction again.");
    }
    if (!source.is_trigger() && error.data() != nullptr && shows_unexpected_table(*error.data())) {
        pg::fail(sqlstates::table_not_expected,
                 error.sqlstate() == ERRCODE_UNDEFINED_TABLE ? "table idempotency_keys is missing"
                                                             : "table idempotency_keys has an unexpected definition",
                 "In the schema \"" + std::string(schema) + "\" of the extension: " + error.data()->message + ".",
                 hint_to_install(schema));
    }
    if (source.is_trigger() && error.sqlstate() == ERRCODE_FOREIGN_KEY_VIOLATION && error.data() != nullptr &&
        error.data()->hint == nullptr) {
        error.data()->hint = const_cast<char*>("Insert the principal first, or pass the id of an existing one.");
    }
    throw error;
}

bool is_true(int column) { return DatumGetBool(pg::column(column).value_or(BoolGetDatum(false))); }

TimestampTz time_or_infinity(std::optional<Datum> value) { return value ? DatumGetTimestampTz(*value) : DT_NOEND; }

/// A column of the type text or bytea. The result is valid until the next statement.
std::string_view bytes_in(int column) {
    const std::optional<Datum> value = pg::column(column);
    return value ? pg::bytes_of(pg::call([&] { return PointerGetDatum(PG_DETOAST_DATUM_PACKED(*value)); }))
                 : std::string_view();
}

/// The table, if the caller may read the place of a row. Privileges for columns are enough for everything else.
Oid readable_table(const char* schema) {
    return pg::call([&] {
        const Oid table = keys_of(schema);
        const bool may_read = OidIsValid(table) && pg_class_aclcheck(table, GetUserId(), ACL_SELECT) == ACLCHECK_OK;
        return may_read ? table : InvalidOid;
    });
}

/// A column of the type jsonb or bytea, copied out of SPI's memory.
std::optional<Datum> copy_in(int column) {
    const std::optional<Datum> value = pg::column(column);
    return value ? std::optional(pg::make([&] { return PointerGetDatum(PG_DETOAST_DATUM_COPY(*value)); }))
                 : std::nullopt;
}

/// The response_body of an attempt's row, as jsonb. sql/requests/own_commits.sql describes its members.
Datum times_of(const Request& request, const Attempt& attempt) {
    const std::string json = R"({"keep_until":")" + json_text_of(attempt.keep_until) + R"(","expires_at":")" +
                             json_text_of(request.expires_at) + R"(","takeover_seconds":)" +
                             std::to_string(attempt.takeover_seconds) +
                             (attempt.case_expires ? R"(,"case_expires":true})" : "}");
    return jsonb_of_usual_json(json).value();
}

NewRow new_row_of(const Request& request) {
    if (!request.attempt) {
        return {request.expires_at};
    }
    // A marked key stays until it gets a response or is settled, unless its claim has a limit.
    const Attempt& attempt = *request.attempt;
    return {attempt.marks_first && !attempt.case_expires ? DT_NOEND : attempt.keep_until,
            Int16GetDatum(attempt.marks_first ? STATUS_MARKED : STATUS_UNMARKED), times_of(request, attempt),
            attempt.id};
}

/// For a row that this transaction has just inserted, and that is not that of an attempt.
StartedRow started_row_of(const Request& request) {
    StartedRow started{.called_at = request.called_at, .expires_at = request.expires_at};
    pg::call([&] {
        CommandCounterIncrement();
        started.next_command = GetCurrentCommandId(false);
        if (IsSubTransaction()) {
            (void)GetCurrentTransactionId();  // with Citus, the row is on another server and has caused no id here
        }
        started.next_xid = ReadNextTransactionId();
    });
    return started;
}

StoredKey stored_key_of(const KeyColumns& row, std::optional<Datum> request_sha256) {
    const std::int16_t status = DatumGetInt16(row.response_status.value_or(Int16GetDatum(0)));
    StoredKey found{.completed = row.is_completed,
                    .same_request = true,
                    .is_attempt = !row.is_completed && (status == STATUS_UNMARKED || status == STATUS_MARKED),
                    .response = row.is_completed ? Response{status, row.response_body, row.resource_id} : Response{},
                    .created_at = time_or_infinity(row.created_at),
                    .expires_at = time_or_infinity(row.expires_at)};
    if (request_sha256) {
        const std::string_view stored = row.request_sha256.transform(pg::bytes_of).value_or("");
        const std::string_view given = pg::bytes_of(*request_sha256);
        found.same_request = long_numbers::is_same_request(stored, given);
        found.has_other_secret = sealed::label_of(stored) != sealed::label_of(given);
    }
    return found;
}

}  // namespace

// The owner of the table decides the types of its columns, and the caller's search_path may find other operators. So
// the statements name every schema, and cast each column that they read to the type that the code expects.

std::uint64_t KeyTable::search(pg::Statement& statement, pg::Parameters parameters, pg::Sees sees) const {
    if (!spi_) {
        spi_.emplace();
    }
    // A lock timeout of the statement counts as a wait for another request, so wait for the table before.
    const LOCKMODE mode = sees == pg::Sees::now ? RowExclusiveLock : AccessShareLock;
    const Oid keys = pg::call([&] { return lock_keys(schema_, mode); });

    // The session keeps a plan until the next ANALYZE. A plan from a time when the table was small would scan the
    // table, however much it has grown. Under SERIALIZABLE, even the scan of a small table conflicts with requests for
    // other keys.
    const pg::LocalSettings settings;
    settings.set("enable_seqscan", "off");
    settings.set("jit", "off");  // a scan in a trigger of the owner now looks expensive
    if (pg::search_path_varies() && OidIsValid(keys) && !has_additions(keys)) {
        settings.fix_search_path();
    }

    const ErrorSource source;
    try {
        return statement.execute(schema_, parameters, sees);
    } catch (const pg::ServerError& error) {
        explain(error, source, schema_);
    }
}

std::optional<StartedRow> KeyTable::insert_attempt(const Request& request, const Attempt& attempt) const {
    static const std::string sql =
        "INSERT INTO %s.idempotency_keys (principal_id, key, action, request_sha256, created_at, expires_at,"
        " resource_id, response_status, response_body)"
        " VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9) ON CONFLICT (principal_id, key) DO NOTHING";
    static const std::string sql_with_table = sql + " RETURNING tableoid";
    static pg::Statement statement(sql.c_str());
    static pg::Statement statement_with_table(sql_with_table.c_str());
    // Only a claim without a mark can commit asynchronously, for which async_claim needs its partition.
    const bool reads_table = !attempt.marks_first && OidIsValid(readable_table(schema_));
    const NewRow row = new_row_of(request);
    if (search(reads_table ? statement_with_table : statement,
               {request.principal_id,
                request.key,
                {TEXTOID, request.action},
                {BYTEAOID, request.request_sha256},
                {TIMESTAMPTZOID, TimestampTzGetDatum(request.called_at)},
                {TIMESTAMPTZOID, TimestampTzGetDatum(row.expires_at)},
                row.resource_id,
                {INT2OID, row.response_status},
                {JSONBOID, row.response_body}}) == 0) {
        return std::nullopt;
    }
    return StartedRow{.is_attempt = true, .partition = reads_table ? DatumGetObjectId(*pg::column(1)) : InvalidOid};
}

std::optional<citus::KeyLock> KeyTable::lock_for_citus(const Request& request) const {
    if (!citus::is_installed()) {
        return std::nullopt;
    }
    if (const Oid keys = pg::call([&] { return lock_keys(schema_); }); !citus::manages(keys)) {
        if (OidIsValid(keys) && citus::has_tables_on_workers()) {
            pg::fail(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, "the idempotency keys are not distributed",
                     "Citus could commit a write on a worker without its key, so a retry would write again.",
                     "Run: migrations/migrate up CONNINFO migrations/citus");
        }
        return std::nullopt;
    }
    try {
        return citus::KeyLock(request.principal_id, request.key);
    } catch (const pg::ServerError& error) {
        if (error.sqlstate() == ERRCODE_LOCK_NOT_AVAILABLE) {
            fail_as_in_progress();
        }
        throw;
    }
}

std::optional<StartedRow> KeyTable::insert(const Request& request) const {
    if (request.attempt) {
        return insert_attempt(request, *request.attempt);
    }
    static const std::string sql =
        "INSERT INTO %s.idempotency_keys (principal_id, key, action, request_sha256, created_at, expires_at)"
        " VALUES ($1, $2, $3, $4, $5, $6) ON CONFLICT (principal_id, key) DO NOTHING";
    static const std::string sql_with_position = sql + " RETURNING tableoid, ctid";
    static pg::Statement statement(sql.c_str());
    static pg::Statement statement_with_position(sql_with_position.c_str());
    const Oid table = readable_table(schema_);
    if (search(OidIsValid(table) ? statement_with_position : statement,
               {request.principal_id,
                request.key,
                {TEXTOID, request.action},
                {BYTEAOID, request.request_sha256},
                {TIMESTAMPTZOID, TimestampTzGetDatum(request.called_at)},
                {TIMESTAMPTZOID, TimestampTzGetDatum(request.expires_at)}}) == 0) {
        return std::nullopt;
    }
    StartedRow started = started_row_of(request);
    // A partition has another number, and so has a shard of Citus on its own server.
    if (OidIsValid(table) && DatumGetObjectId(*pg::column(1)) == table) {
        started.table = table;
        started.position = *reinterpret_cast<ItemPointer>(DatumGetPointer(*pg::column(2)));
    }
    // While it waited for the table, sql/portable may have taken the place of the extension. Its functions do not know
    // this key.
    (void)schema_of(function_);
    return started;
}

KeyTable::Row KeyTable::insert_or_find(const Request& request) const {
    if (const std::optional<StartedRow> started = insert(request)) {
        return *started;
    }
    const std::optional<StoredKey> stored = find(request.principal_id, request.key, request.request_sha256);
    return stored ? Row(*stored) : Row();
}

KeyTable::Row KeyTable::insert_or_find_at_once(const Request& request) const {
    const shortcut::Claimed claimed = shortcut::claim(schema_, request, new_row_of(request));
    if (const auto* const row = std::get_if<KeyColumns>(&claimed)) {
        return stored_key_of(*row, request.request_sha256);
    }
    const auto* const inserted = std::get_if<shortcut::Inserted>(&claimed);
    if (inserted == nullptr) {
        return {};
    }
    if (request.attempt) {
        return StartedRow{.is_attempt = true, .partition = inserted->table};
    }
    StartedRow started = started_row_of(request);
    started.table = inserted->table;
    started.position = inserted->position;
    (void)schema_of(function_);  // as in insert(), because the lock may have told us of a change
    return started;
}

std::optional<StoredKey> KeyTable::find(const Uuid& principal_id, const Uuid& key, std::optional<Datum> request_sha256,
                                        pg::Sees sees) const {
    static KeyStatement& statement = KeyStatement::make(
        "SELECT state::pg_catalog.text OPERATOR(pg_catalog.=) 'completed', request_sha256::pg_catalog.bytea,"
        " response_status::pg_catalog.int2, response_body::pg_catalog.jsonb, resource_id::pg_catalog.uuid,"
        " created_at::pg_catalog.timestamptz, expires_at::pg_catalog.timestamptz"
        " FROM %s.idempotency_keys"
        " WHERE principal_id OPERATOR(pg_catalog.=) $1 AND key OPERATOR(pg_catalog.=) $2");
    if (search(*statement.for_key(schema_, key), {principal_id, key}, sees) == 0) {
        return std::nullopt;
    }
    const bool is_completed = is_true(1);
    return stored_key_of({is_completed, copy_in(2), pg::column(3), is_completed ? copy_in(4) : std::nullopt,
                          pg::column(5).transform(pg::uuid_of), pg::column(6), pg::column(7)},
                         request_sha256);
}

std::optional<std::string> KeyTable::fingerprint_of(const Uuid& principal_id, const Uuid& key) const {
    static pg::Statement statement(
        "SELECT pg_catalog.encode(request_sha256::pg_catalog.bytea, 'hex') FROM %s.idempotency_keys"
        " WHERE principal_id OPERATOR(pg_catalog.=) $1 AND key OPERATOR(pg_catalog.=) $2");
    if (search(statement, {principal_id, key}) == 0) {
        return std::nullopt;
    }
    return std::string(bytes_in(1));
}

bool KeyTable::has_expired(const StoredKey& row, const Request& request) const {
    if (row.expires_at > request.called_at) {
        return false;
    }
    const std::optional<StoredKey> before =
        find(request.principal_id, request.key, request.request_sha256, pg::Sees::as_caller);
    return before && before->created_at == row.created_at;
}

void KeyTable::remove_expired(const Request& request) const {
    // The function keeps the planner from the index on expires_at, in which it would read all expired keys.
    static pg::Statement statement(
        "DELETE FROM %s.idempotency_keys"
        " WHERE principal_id OPERATOR(pg_catalog.=) $1 AND key OPERATOR(pg_catalog.=) $2"
        " AND pg_catalog.timestamptz_le(expires_at::pg_catalog.timestamptz, $3)");
    search(statement, {request.principal_id, request.key, {TIMESTAMPTZOID, TimestampTzGetDatum(request.called_at)}});
}

void KeyTable::remove_in_steps(const Request& request) const {
    static pg::Statement statement(
        "DELETE FROM %1$s.idempotency_keys"
        " WHERE principal_id OPERATOR(pg_catalog.=) $1 AND key OPERATOR(pg_catalog.=) $2"
        " AND response_status::pg_catalog.int2 OPERATOR(pg_catalog.=) $3"
        " AND %1$s.idempotency_is_same_request(request_sha256::pg_catalog.bytea, $4)");
    search(statement, {request.principal_id,
                       request.key,
                       {INT2OID, Int16GetDatum(STATUS_IN_STEPS)},
                       {BYTEAOID, request.request_sha256}});
}

std::optional<LockedAttempt> KeyTable::lock_attempt(const Uuid& principal_id, const Uuid& key,
                                                    const Uuid& attempt) const {
    static KeyStatement& statement = KeyStatement::make(
        "SELECT response_status::pg_catalog.int2 OPERATOR(pg_catalog.=) " SQL_STATUS_MARKED
        ", created_at::pg_catalog.timestamptz,"
        " (response_body::pg_catalog.jsonb OPERATOR(pg_catalog.->>) 'expires_at')::pg_catalog.timestamptz"
        " FROM %s.idempotency_keys"
        " WHERE principal_id OPERATOR(pg_catalog.=) $1 AND key OPERATOR(pg_catalog.=) $2"
        " AND resource_id OPERATOR(pg_catalog.=) $3 AND state::pg_catalog.text OPERATOR(pg_catalog.=) 'in_progress'",
        " FOR UPDATE");
    if (search(*statement.for_key(schema_, key), {principal_id, key, attempt}) == 0) {
        return std::nullopt;
    }
    return LockedAttempt{is_true(1),
                         {.called_at = time_or_infinity(pg::column(2)),
                          .expires_at = time_or_infinity(pg::column(3)),
                          .is_attempt = true}};
}

bool KeyTable::complete(const StartedRow& started, const Uuid& principal_id, const Uuid& key,
                        const Response& response) const {
    if (shortcut::complete(schema_, started, principal_id, key, response)) {
        return true;
    }
    static const std::string update =
        "UPDATE %s.idempotency_keys"
        " SET state = 'completed', response_status = $3, response_body = $4, resource_id = $5,"
        " expires_at = COALESCE($6, expires_at)"
        " WHERE state::pg_catalog.text OPERATOR(pg_catalog.=) 'in_progress'";
    static const std::string sql_by_key =
        update + " AND principal_id OPERATOR(pg_catalog.=) $1 AND key OPERATOR(pg_catalog.=) $2";
    // The planner cannot use an index for the call of a function.
    static const std::string sql_by_position =
        update + " AND ctid OPERATOR(pg_catalog.=) $7 AND pg_catalog.uuid_eq(principal_id, $1)" +
        " AND pg_catalog.uuid_eq(key, $2)";
    static KeyStatement& by_key = KeyStatement::make(sql_by_key);
    static KeyStatement& by_mark =
        KeyStatement::make(sql_by_key +
                           " AND resource_id OPERATOR(pg_catalog.=) $8"
                           " AND response_status::pg_catalog.int2 OPERATOR(pg_catalog.=) " SQL_STATUS_MARKED);
    static pg::Statement by_position(sql_by_position.c_str());

    const auto completes = [&](pg::Statement& statement) {
        return search(statement, {principal_id,
                                  key,
                                  {INT2OID, Int16GetDatum(response.status)},
                                  {JSONBOID, response.body},
                                  response.resource_id,
                                  {TIMESTAMPTZOID, started.new_end()},
                                  {TIDOID, PointerGetDatum(&started.position)},
                                  started.marked_by}) == 1;
    };
    // Under SERIALIZABLE, a search in the index would conflict with the requests of other keys. The row is still where
    // it was inserted, unless this transaction has moved it.
    const bool has_position =
        IsolationIsSerializable() && OidIsValid(started.table) && started.table == readable_table(schema_);
    if (has_position && completes(by_position)) {
        return true;
    }
    return completes(*(started.marked_by ? by_mark : by_key).for_key(schema_, key));
}

std::string json_text_of(TimestampTz time) {
    return pg::call([&] { return JsonEncodeDateTime(nullptr, TimestampTzGetDatum(time), TIMESTAMPTZOID, nullptr); });
}

const char* schema_of(Oid function) {
    const char* const schema = pg::call([&] {
        const char* const name = get_namespace_name(get_func_namespace(function));
        if (name == nullptr) {
            ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
                            errmsg("the functions of pg_idempotency were replaced at the same moment"),
                            errhint("Run the transaction again.")));
        }
        return name;
    });
    require_supported_version(schema);
    return schema;
}

pg::Parameter keys_parameter(const char* schema) {
    return {REGCLASSOID, ObjectIdGetDatum(pg::call([&] { return keys_of(schema); }))};
}

std::string hint_to_install(const char* schema) {
    return pg::call([&] {
        return psprintf("Run SELECT %s.idempotency_install(); or migrations/migrate up.", quote_identifier(schema));
    });
}

OwnedTable lock_owned_table(const char* schema, LOCKMODE mode) {
    const Oid keys = pg::call([&] { return lock_keys(schema, mode); });
    if (!OidIsValid(keys)) {
        pg::fail(sqlstates::table_not_expected, "table idempotency_keys is missing", {}, hint_to_install(schema));
    }
    return pg::call([&] {
        Relation table = table_open(keys, NoLock);
        const OwnedTable locked{get_namespace_name(RelationGetNamespace(table)), keys, table->rd_rel->relowner};
        table_close(table, NoLock);
        return locked;
    });
}

Oid keys_of(const char* schema) { return get_relname_relid("idempotency_keys", get_namespace_oid(schema, true)); }

Oid lock_keys(const char* schema, LOCKMODE mode) {
    RangeVar name{};
    name.type = T_RangeVar;
    name.schemaname = const_cast<char*>(schema);
    name.relname = const_cast<char*>("idempotency_keys");
    return RangeVarGetRelid(&name, mode, true);
}

}  // namespace idempotency
