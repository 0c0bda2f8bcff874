// Own commits: a real transaction of the handler, which marks the key in its commit.
#pragma once

#include <memory>
#include <pqxx/pqxx>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "idempotency/detail/sql_text.hpp"
#include "own_commits_connection.hpp"

namespace idempotency::libpqxx::detail {

/// Has the round trips and the exceptions of a pqxx::work. We cannot use a pqxx::work here, because it would roll back
/// if the mark fails.
class MarkingTransaction {
public:
    MarkingTransaction(Connection& connection, std::shared_ptr<const Marker> marker)
        : watched_(connection, std::move(marker)), statements_(connection) {
        send("BEGIN");
    }

    /// After an exception, call roll_back().
    /// @throws what pqxx::work throws, and pqxx::sql_error if the key cannot be marked
    void commit() {
        const bool is_open = watched_.status() == PQTRANS_INTRANS;  // else SQL of the handler has ended it
        if (!is_open || !attempt().needs_mark()) {
            send_commit("COMMIT");
            return;
        }
        try {
            send_commit(watched_.has_notified() ? attempt().sql().commit_with_effect : attempt().sql().commit);
        } catch (const pqxx::sql_error& refusal) {
            if (!has_mark_failed()) {
                throw;
            }
            mark_apart(refusal);
            send_commit("COMMIT");
            return;
        }
        if (replies_.has_mark) {
            attempt().note_mark();
        }
    }

    /// Marks the key before SQL of the handler that would commit without the mark.
    /// @throws pqxx::sql_error if the key cannot be marked. Then the SQL must not run.
    void mark_before(std::string_view sql) const {
        if (!attempt().needs_mark() || !may_commit(sql)) {
            return;
        }
        try {
            watched_.marker().mark_first();
        } catch (const Error& error) {  // a handler expects the exceptions of libpqxx
            throw pqxx::sql_error(error.what(), std::string(sql), error.sqlstate().c_str());
        }
    }

    void roll_back() {
        if (watched_.status() == PQTRANS_IDLE) {  // a failed COMMIT has already rolled back
            return;
        }
        try {
            send("ROLLBACK");
        } catch (const pqxx::failure&) {}  // NOLINT(bugprone-empty-catch): a lost connection rolls back too
    }

private:
    [[nodiscard]] own_commits::Attempt& attempt() const noexcept { return watched_.marker().attempt(); }

    /// Whether the SQL commits the transaction, or has a statement that commits by itself after a ROLLBACK.
    [[nodiscard]] bool may_commit(std::string_view sql) const {
        using idempotency::detail::take_keyword;
        // The usual text has no semicolon, so its first word decides, and we need not read the rest.
        const bool is_usual = watched_.status() == PQTRANS_INTRANS && sql.find(';') == std::string_view::npos;
        const std::vector<std::string_view> statements =
            is_usual ? std::vector{sql} : idempotency::detail::statements_in(sql);
        if (watched_.status() == PQTRANS_INERROR && statements.size() == 1) {  // even COMMIT rolls back then
            return false;
        }
        bool is_open = watched_.status() != PQTRANS_IDLE;
        for (std::string_view statement : statements) {
            const auto take = [&statement](std::string_view keyword) { return take_keyword(statement, keyword); };
            if (take("ROLLBACK") || take("ABORT")) {
                (void)(take("WORK") || take("TRANSACTION"));
                is_open &= take("TO");
            } else if (!is_open || take("COMMIT") || take("END") || (take("PREPARE") && take("TRANSACTION"))) {
                return true;
            }
        }
        return false;
    }

    /// Whether the error came from the mark. An error before the savepoint comes from a deferred constraint of the
    /// handler, and a failed COMMIT leaves no transaction.
    [[nodiscard]] bool has_mark_failed() const noexcept {
        return replies_.has_savepoint && watched_.status() == PQTRANS_INERROR;
    }

    /// Marks on the spare connection, for a transaction that cannot mark the key itself: it is read-only by now, its
    /// role lacks privileges, a parallel transaction has marked, or it runs in another database.
    void mark_apart(const pqxx::sql_error& refusal) {
        // The transaction may have deleted the key together with its user. Then it holds the lock that the spare
        // connection needs.
        const bool may_hold_key = replies_.sqlstate == "IK008";
        const bool may_be_doomed = replies_.sqlstate == "40001";
        const bool has_written = send(attempt().sql().recover)[0][0].as<bool>();
        if (may_be_doomed) {
            fail_if_doomed();
        }
        if (!has_written && !watched_.has_notified()) {
            return;
        }
        try {
            watched_.marker().mark_first(may_hold_key ? Marker::Wait::briefly : Marker::Wait::as_usual);
        } catch (const Error& error) {  // a handler expects the exceptions of libpqxx from commit()
            if (may_hold_key) {
                attempt().note_error("IK008");
                throw pqxx::sql_error(refusal.what(), "COMMIT", "IK008");
            }
            throw pqxx::sql_error(error.what(), "COMMIT", error.sqlstate().c_str());
        }
    }

    /// A mark before a commit that cannot succeed would refuse the retry for nothing. Once PostgreSQL has decided that
    /// a SERIALIZABLE transaction must fail, it refuses each read of a table that is no catalog. Every database has
    /// this table, and every role may read it.
    void fail_if_doomed() {
        try {
            send("SELECT FROM information_schema.sql_sizing LIMIT 1");
        } catch (const pqxx::sql_error&) {
            attempt().note_error(replies_.sqlstate);
            throw;
        }
    }

    void send_commit(const std::string& sql) {
        try {
            send(sql);
        } catch (const pqxx::failure& failure) {
            if (watched_.is_lost()) {
                throw pqxx::in_doubt_error(failure.what());
            }
            if (!has_mark_failed()) {
                attempt().note_error(replies_.sqlstate);
            }
            throw;
        }
    }

    pqxx::result send(const std::string& sql) {
        replies_ = {};
        const WatchedConnection::OurTurn turn(watched_, replies_);
        return statements_.exec(sql);
    }

    WatchedConnection watched_;
    pqxx::nontransaction statements_;     ///< while this exists, libpqxx allows no other transaction on the connection
    WatchedConnection::Replies replies_;  ///< the replies to the last send()
};

}  // namespace idempotency::libpqxx::detail
