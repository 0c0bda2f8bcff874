// Guards the transaction of a request, which stays open until the response is stored. These functions keep a handler
// from committing early, hold its advisory locks until our commit, and note the settings that we have to undo.
#include <poll.h>
#include <sys/socket.h>

#include <cerrno>

#include "http/request_ids.hpp"
#include "sql_text/sql_text.hpp"
#include "transaction_state.hpp"

namespace idempotency {
namespace {

/// Takes each advisory lock of the session once more, until the end of the transaction. If a handler released its lock
/// before our commit, the next holder would not see the handler's writes. The query skips locks with an objsubid above
/// 2, which belong to Citus.
constexpr std::string_view keep_advisory_locks = R"(
    SELECT CASE
        WHEN objsubid = 1 AND mode = 'ExclusiveLock' THEN pg_try_advisory_xact_lock(classid::bigint << 32 | objid::bigint)
        WHEN objsubid = 1 THEN pg_try_advisory_xact_lock_shared(classid::bigint << 32 | objid::bigint)
        WHEN mode = 'ExclusiveLock' THEN pg_try_advisory_xact_lock(classid::integer, objid::integer)
        ELSE pg_try_advisory_xact_lock_shared(classid::integer, objid::integer)
    END
    FROM pg_locks
    WHERE locktype = 'advisory' AND pid = pg_backend_pid() AND objsubid <= 2)";

}  // namespace

void Transaction::State::guard_request(RequestScope& request, const Statement& statement) {
    const std::string& sql = statement.sql;
    if (request.holds_key && request.was_ended) {
        stop_with(transaction_has_ended());
    }
    if (is_ordinary(sql)) {
        return;
    }
    if (commits_transaction(sql)) {
        guard_commit(request);
    }
    request.was_ended |= ends_transaction(sql);

    // The handler's session-level advisory locks must last until our commit, so keep_advisory_locks takes them again
    // for the transaction. That query has to run before an unlock. It also has to run before a SAVEPOINT, because
    // ROLLBACK TO would release a lock that we took after the savepoint.
    if (releases_advisory_lock(sql) || (request.has_advisory_lock && sets_savepoint(sql))) {
        queue.push_back({std::string(keep_advisory_locks), {}});
    }
    request.has_advisory_lock |= takes_advisory_lock(sql);

    if (request.is_in_keyed_handler && may_set_role(sql)) {
        remember_role();
        request.has_set_role = true;
    }
    // has_set_read_only makes us undo the read-only mode after the handler, so that we can store the response. The flag
    // is not needed inside of a savepoint, because a mode that is set there ends with the savepoint.
    request.has_set_read_only |= request.is_in_keyed_handler && request.savepoints.empty() && may_set_read_only(sql);
    for (RequestScope::Savepoint& savepoint : request.savepoints) {
        std::erase_if(savepoint.settings, [&](const auto& setting) { return sets_for_session(sql, setting.first); });
    }
}

void Transaction::State::guard_commit(const RequestScope& request) {
    // PostgreSQL refuses to commit a claim that has no stored response, which normally stops a handler's COMMIT. But if
    // the handler has used libpq to roll back and begin again, the claim is gone, and the COMMIT would succeed. Our
    // savepoint is gone then too, so this RELEASE fails and prevents the commit.
    if (request.is_in_keyed_handler) {
        queue.push_back({"RELEASE " + savepoint_name(0), {}});
    }
}

void RequestScope::guard_libpq(PGconn* connection, std::string_view command) noexcept {
    has_own_rollback |= command == "ROLLBACK";
    if (!has_own_rollback) {
        return;
    }
    // ROLLBACK TO has the same tag as ROLLBACK, so wait for PostgreSQL's next message, which says whether the
    // transaction is still open.
    pollfd input{PQsocket(connection), POLLIN, 0};
    while (PQisBusy(connection) != 0 && (poll(&input, 1, -1) >= 0 || errno == EINTR) &&
           PQconsumeInput(connection) != 0) {}
    if (PQtransactionStatus(connection) == PQTRANS_IDLE) {
        // The handler has ended the transaction, so cut the connection. Otherwise the handler's next statement would
        // run in autocommit mode, and commit without the key.
        shutdown(PQsocket(connection), SHUT_RDWR);
        was_cut = true;
    }
}

}  // namespace idempotency
