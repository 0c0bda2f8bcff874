// idempotency_begin: claims a key for this transaction, or says what happened to it. The primary key of the table is the lock.
#include "keys/begin.hpp"

#include <algorithm>
#include <string>
#include <utility>
#include <variant>

#include "keys/started_keys.hpp"
#include "pg/local_settings.hpp"
#include "settings.hpp"
#include "sqlstates.hpp"

namespace idempotency {
namespace {

/// More tries than rows that others delete at the same time can explain.
constexpr int tries_max = 1000;

/// A time plus the ttl, by default idempotency.key_ttl.
TimestampTz end_of_life(TimestampTz begin, std::optional<Datum> ttl) {
    if (!ttl) {
        const TimestampTz end = begin + settings::key_ttl();
        if (!IS_VALID_TIMESTAMP(end)) {
            pg::fail(ERRCODE_DATETIME_VALUE_OUT_OF_RANGE, "expires_at is out of range",
                     "\"at\" plus idempotency.key_ttl is later than a timestamp can be.", "Pass an earlier time.");
        }
        return end;
    }
    // The sum of a timestamp without a zone is that in UTC, where each day has 24 hours.
    const TimestampTz end = DatumGetTimestamp(
        pg::call([&] { return DirectFunctionCall2(timestamp_pl_interval, TimestampGetDatum(begin), *ttl); }));
    if (end <= begin) {
        pg::fail(ERRCODE_INVALID_PARAMETER_VALUE, "ttl must be positive", {},
                 "Pass an interval such as '24 hours', or leave it out to use idempotency.key_ttl.");
    }
    return end;
}

/// When the client made a key, by its own clock.
std::optional<TimestampTz> time_in(const Uuid& key) {
    constexpr TimestampTz unix_epoch = (UNIX_EPOCH_JDATE - POSTGRES_EPOCH_JDATE) * USECS_PER_DAY;
    return key.version() == 7 && key.is_rfc9562() ? std::optional(unix_epoch + key.unix_milliseconds() * 1000)
                                                  : std::nullopt;
}

/// Starts a key whose row was just inserted, or takes the row back if the key is out of time.
/// @param waited microseconds since the call. The cleanup may have deleted the key meanwhile.
Claim start(const KeyTable& table, const Request& request, const StartedRow& row, bool has_steps, std::int64_t waited) {
    if (!has_steps && (request.is_too_new || request.called_at + waited >= request.deadline)) {
        table.remove_expired({request.principal_id, request.key, {}, {}, DT_NOEND});
        return {request.is_too_new ? Outcome::too_new : Outcome::too_old, {}, std::nullopt};
    }
    if (!row.is_attempt) {  // which commits in progress
        started_keys::add(request.principal_id, request.key, row);
    }
    return {Outcome::started, {}, request.expires_at, request.called_at, has_steps, row.partition};
}

Claim outcome_of(const StoredKey& row) {
    if (!row.completed) {
        return {Outcome::in_progress, {}, std::nullopt, row.created_at};
    }
    if (row.has_other_secret) {
        return {Outcome::other_secret, {}, std::nullopt};
    }
    return row.same_request ? Claim{Outcome::replay, row.response, row.expires_at, row.created_at}
                            : Claim{Outcome::reuse, {}, std::nullopt};
}

/// By Outcome.
constexpr std::string_view outcomes[] = {"started", "replay", "reuse", "in_progress"};

/// The first try of each claim.
KeyTable::Row try_shortcut(const KeyTable& table, const Request& request) {
    static bool is_first = true;
    if (std::exchange(is_first, false)) {
        // If the application is killed, its session ends within a second, and its keys are free again. Else it would first end its statement.
        pg::call([] { SetConfigOption("client_connection_check_interval", "1s", PGC_USERSET, PGC_S_DYNAMIC_DEFAULT); });
    }
    if (LockTimeout == 0) {
        (void)settings::wait_timeout();  // so that an invalid value does not show only under load
    }
    return table.insert_or_find_at_once(request);
}

std::int64_t microseconds_since(TimestampTz time) { return std::max<std::int64_t>(GetCurrentTimestamp() - time, 0); }

/// @param row from try_shortcut()
/// @return nothing if the claim needs a statement
std::optional<Claim> usual_claim(const KeyTable& table, const Request& request, const KeyTable::Row& row,
                                 TimestampTz began) {
    if (const auto* const started = std::get_if<StartedRow>(&row)) {
        return start(table, request, *started, false, microseconds_since(began));
    }
    const auto* const stored = std::get_if<StoredKey>(&row);
    const bool stays = stored != nullptr && stored->expires_at > request.called_at && !stored->is_in_steps();
    return stays ? std::optional(outcome_of(*stored)) : std::nullopt;
}

}  // namespace

std::optional<Claim> claim_at_once(const KeyTable& table, const Request& request) {
    const TimestampTz began = GetCurrentTimestamp();
    return usual_claim(table, request, try_shortcut(table, request), began);
}

Claim claim(const KeyTable& table, const Request& request) {
    const TimestampTz began = GetCurrentTimestamp();
    KeyTable::Row row = try_shortcut(table, request);
    if (const std::optional<Claim> usual = usual_claim(table, request, row, began)) {
        return *usual;
    }
    std::optional<pg::LocalSettings> limit;
    if (LockTimeout == 0) {
        limit.emplace().set("lock_timeout", std::to_string(settings::wait_timeout()).c_str());
    }
    std::optional<citus::KeyLock> lock = table.lock_for_citus(request);
    bool has_steps = false;
    for (int tries = 0; tries < tries_max; ++tries) {
        if (std::holds_alternative<std::monostate>(row)) {
            row = table.insert_or_find(request);
        }
        if (const auto* const started = std::get_if<StartedRow>(&row)) {
            return start(table, request, *started, has_steps, microseconds_since(began));
        }
        const auto* const stored = std::get_if<StoredKey>(&row);
        const bool is_ours =
            started_keys::in_progress(request.principal_id, request.key) != nullptr;  // however short the ttl
        if (stored != nullptr && !is_ours && table.has_expired(*stored, request)) {
            table.remove_expired(request);
        } else if (stored != nullptr && stored->is_in_steps() && stored->same_request) {
            table.remove_in_steps(request);  // a rollback brings it back
            has_steps = true;
        } else if (stored != nullptr) {
            const Claim found = outcome_of(*stored);
            if (lock && found.outcome == Outcome::replay) {  // after another outcome, the caller may replace the row
                lock->release();
            }
            return found;
        }
        pg::check_for_interrupts();
        row = table.insert_or_find_at_once(request);
    }
    pg::fail(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, "table idempotency_keys does not keep the key",
             "Its row was neither inserted nor found, " + std::to_string(tries_max) + " times.",
             "Look for a trigger, a rule or a row-level security policy on the table that drops or hides rows.");
}

void limit_idle_time() {
    if (IdleInTransactionSessionTimeout != 0) {
        return;
    }
    const std::string milliseconds = std::to_string(settings::idle_timeout());
    pg::call([&] {
        (void)set_config_option("idle_in_transaction_session_timeout", milliseconds.c_str(), PGC_USERSET, PGC_S_SESSION,
                                GUC_ACTION_LOCAL, true, 0, false);
    });
}

Request new_request(Request request, std::optional<Datum> ttl) {
    request.expires_at = end_of_life(request.called_at, ttl);
    const std::optional<TimestampTz> made_at = settings::refuses_late_retries() ? time_in(request.key) : std::nullopt;
    if (made_at) {
        // The key lives at least until its deadline. So a wrong clock never leaves a time in which it is neither known nor refused.
        request.is_too_new = *made_at > request.expires_at;
        request.deadline = end_of_life(*made_at, ttl);
        request.expires_at = std::max(request.expires_at, request.deadline);
    }
    return request;
}

Datum sha256_argument(const pg::Arguments& arguments, int index) {
    if (const std::size_t size = arguments.bytes(index, "request_sha256").size(); size != 32) {
        pg::fail(ERRCODE_INVALID_PARAMETER_VALUE, "request_sha256 must have 32 bytes",
                 "It has " + std::to_string(size) + ".",
                 "Pass idempotency_fingerprint(method, path, body), or another SHA-256 value.");
    }
    return arguments.datum(index);
}

TimestampTz time_of(std::optional<Datum> given) {
    if (!given) {
        return GetCurrentTimestamp();
    }
    const TimestampTz at = DatumGetTimestampTz(*given);
    if (TIMESTAMP_NOT_FINITE(at)) {
        pg::fail(ERRCODE_INVALID_PARAMETER_VALUE, "\"at\" must be finite", {},
                 "Leave it out to use the server's clock.");
    }
    return at;
}

TimestampTz time_argument(const pg::Arguments& arguments, int index) {
    return time_of(arguments.is_null(index) ? std::nullopt : std::optional(arguments.datum(index)));
}

Request request_arguments(const pg::Arguments& arguments, const Uuid& principal_id, const Uuid& key, int ttl_index) {
    constexpr int action_index = 2;
    if (arguments.bytes(action_index, "action").empty()) {
        pg::fail(ERRCODE_INVALID_PARAMETER_VALUE, "action must not be empty", {},
                 "Pass the name of the operation, such as 'orders.create'.");
    }
    const Datum sha256 = sha256_argument(arguments, 3);
    return new_request(
        {principal_id, key, arguments.datum(action_index), sha256, time_argument(arguments, ttl_index + 1)},
        arguments.is_null(ttl_index) ? std::nullopt : std::optional(arguments.datum(ttl_index)));
}

Datum row_of(const Claim& claim) {
    static const TupleDesc type = pg::row_type({{"outcome", TEXTOID},
                                                {"response_status", INT2OID},
                                                {"response_body", JSONBOID},
                                                {"resource_id", UUIDOID},
                                                {"expires_at", TIMESTAMPTZOID}});
    if (claim.outcome == Outcome::too_old) {
        pg::fail(sqlstates::key_out_of_time, "the key is too old",
                 "It is unknown and older than its ttl, so its first request may have been forgotten.",
                 "Check whether the first request took effect before you use a new key.");
    }
    if (claim.outcome == Outcome::too_new) {
        pg::fail(sqlstates::key_out_of_time, "the time in the key is too far ahead",
                 "It is more than one ttl after the time of the server.", "Correct the clock of the client.");
    }
    if (claim.outcome == Outcome::other_secret) {
        pg::fail(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, "the key is stored under another secret",
                 "A library has keyed its fingerprint, so this request cannot be compared with the first one.",
                 "Send the request through a library that has the same secret.");
    }
    const auto& [status, body, resource_id] = claim.response;
    return pg::row_datum(
        type, {pg::text_datum(outcomes[static_cast<int>(claim.outcome)]),
               status != 0 ? std::optional(Int16GetDatum(status)) : std::nullopt, body, pg::uuid_datum(resource_id),
               claim.expires_at ? std::optional(TimestampTzGetDatum(*claim.expires_at)) : std::nullopt});
}

}  // namespace idempotency

PG_ENTRY(idempotency_begin, RECORDOID, UUIDOID, UUIDOID, TEXTOID, BYTEAOID, INTERVALOID, TIMESTAMPTZOID) {
    using namespace idempotency;
    const pg::Arguments arguments(fcinfo);
    const Request request =
        request_arguments(arguments, arguments.uuid(0, "principal_id"), arguments.uuid(1, "key"), 4);
    const Claim result = claim(KeyTable(fcinfo->flinfo->fn_oid), request);
    if (result.outcome == Outcome::started) {
        limit_idle_time();
    }
    return row_of(result);
}
