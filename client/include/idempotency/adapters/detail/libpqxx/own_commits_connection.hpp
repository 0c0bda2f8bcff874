// Own commits: watches a connection of the handler until its key has a mark.
//
// libpqxx shows us results, and never a statement before it is sent. So there are three ways to a mark:
//
//     a Work                     marks in its own commit, and only if it has written
//     any other transaction      marks after its BEGIN, so before it can commit
//     no transaction             marks after the statement, which is the earliest that we hear of it
#pragma once

#include <poll.h>

#include <algorithm>
#include <array>
#include <memory>
#include <string>
#include <string_view>
#include <utility>

#include "own_commits_marker.hpp"
#include "watch.hpp"

namespace idempotency::libpqxx::detail {

/// Use a WatchedConnection from the thread that uses its connection. The connection has to outlive it.
class WatchedConnection : public std::enable_shared_from_this<WatchedConnection> {
public:
    /// The replies to statements of ours.
    struct Replies {
        bool has_savepoint = false;
        bool has_mark = false;
        std::string sqlstate;  ///< empty without an error
    };

    /// Until the end of a block, the statements on the connection are ours.
    class OurTurn {
    public:
        OurTurn(WatchedConnection& connection, Replies& replies) noexcept : connection_(connection) {
            connection_.our_replies_ = &replies;
        }
        OurTurn(const OurTurn&) = delete;
        OurTurn& operator=(const OurTurn&) = delete;
        ~OurTurn() { connection_.our_replies_ = nullptr; }

    private:
        WatchedConnection& connection_;
    };

    /// The object that watches this connection, or null if no handler has borrowed the connection.
    [[nodiscard]] static std::shared_ptr<WatchedConnection> find(Connection& connection) {
        WatchedConnection* const watched = Watch<WatchedConnection>::owner_of(connection);
        return watched != nullptr ? watched->shared_from_this() : nullptr;
    }

    /// Watches the connection for this attempt, unless that is done already.
    [[nodiscard]] static std::shared_ptr<WatchedConnection> of(Connection& connection,
                                                               const std::shared_ptr<const Marker>& marker) {
        std::shared_ptr<WatchedConnection> watched = find(connection);
        const bool is_ours = watched && watched->marker_ == marker;
        return is_ours ? watched : std::make_shared<WatchedConnection>(connection, marker);
    }

    WatchedConnection(Connection& connection, std::shared_ptr<const Marker> marker)
        : connection_(connection), marker_(std::move(marker)), watch_(opened(up_to_date(connection)), *this) {
        if (watch_.is_lost()) {  // the handler's statements fail without a result that we could see
            is_loss_explained_ = true;
            marker_->attempt().note_error("08006");
        }
        allow_reconnecting(connection_, false);
    }
    WatchedConnection(const WatchedConnection&) = delete;
    WatchedConnection& operator=(const WatchedConnection&) = delete;
    ~WatchedConnection() {
        notice_loss();
        allow_reconnecting(connection_, true);
    }

    [[nodiscard]] const Marker& marker() const noexcept { return *marker_; }
    [[nodiscard]] PGTransactionStatusType status() const noexcept { return PQtransactionStatus(watch_.raw()); }
    [[nodiscard]] bool is_lost() const noexcept { return watch_.is_lost(); }
    /// Whether the open Work has sent a notification, which is an effect that PostgreSQL does not count as a write.
    [[nodiscard]] bool has_notified() const noexcept { return has_notified_; }

    void begin_work() {
        notice_loss();
        is_in_work_ = true;
        has_notified_ = false;
    }

    void end_work() {
        if (is_in_work_ && is_lost()) {  // the Work has rolled back, or has committed with its mark
            is_loss_explained_ = true;
            marker_->attempt().note_error("08006");
        }
        is_in_work_ = false;
    }

private:
    friend class Watch<WatchedConnection>;

    /// The results so far of one message of the handler, which can have several statements.
    struct Message {
        bool may_have_written = false;
        bool has_commit = false;
    };

    /// Reads what has arrived, so that we notice if PostgreSQL closed the connection while it was in the pool. No
    /// statement of this handler can be the cause of that loss.
    static Connection& up_to_date(Connection& connection) {
        PGconn* const raw = raw_of(connection);
        pollfd input{PQsocket(raw), POLLIN, 0};
        while (poll(&input, 1, 0) > 0 && PQconsumeInput(raw) != 0) {}
        return connection;
    }

    void see(const PGresult* result) {
        const std::string_view tag = PQcmdStatus(const_cast<PGresult*>(result));
        const std::string sqlstate = field(result, PG_DIAG_SQLSTATE);
        const char* const name = PQnfields(result) > 0 ? PQfname(result, 0) : nullptr;  // COPY has no names
        const std::string_view column = name != nullptr ? name : "";
        if (our_replies_ != nullptr) {
            our_replies_->has_savepoint |= tag == "SAVEPOINT";
            our_replies_->has_mark |= column == "idempotency_mark" && *PQgetvalue(result, 0, 0) == 't';
            our_replies_->sqlstate = sqlstate;
            return;
        }
        if (!marker_->attempt().needs_mark()) {
            return;
        }
        if (!sqlstate.empty()) {
            marker_->attempt().note_error(sqlstate);
        }
        has_notified_ |= tag == "NOTIFY" || column == "pg_notify";
        message_.has_commit |= tag == "COMMIT" || tag == "PREPARE TRANSACTION";
        // A procedure can commit, and fail afterwards.
        message_.may_have_written |= !sqlstate.empty() || !is_harmless(tag);
        if (const PGTransactionStatusType after = watch_.await_status(); after != PQTRANS_ACTIVE) {
            see_end(std::exchange(message_, {}), after);
        }
    }

    /// Marks the key if the message that has just ended calls for it. An exception cuts the connection, so nothing more
    /// commits without the mark.
    void see_end(const Message& message, PGTransactionStatusType after) {
        if (after == PQTRANS_IDLE) {  // if there was a Work, SQL of the handler has ended it
            is_in_work_ = false;
        }
        const bool is_in_transaction = is_in_work_ || after == PQTRANS_INTRANS || after == PQTRANS_INERROR;
        if (message.has_commit || (message.may_have_written && !is_in_transaction)) {
            marker_->attempt().note_unmarked_write();
            marker_->mark_first();
        } else if (is_in_transaction && !is_in_work_) {
            marker_->mark_first();
        }
    }

    /// Whether a command with this tag cannot have written. The tag is empty for an empty statement, and for a
    /// statement that is only prepared.
    static bool is_harmless(std::string_view tag) {
        constexpr std::array<std::string_view, 10> harmless{
            "", "SET", "RESET", "SHOW", "LISTEN", "UNLISTEN", "ROLLBACK", "PREPARE", "DEALLOCATE", "DISCARD ALL"};
        return std::ranges::find(harmless, tag) != harmless.end();
    }

    /// Notes a lost connection as a possible write, because its statement has no result, and may have committed outside
    /// of a Work.
    void notice_loss() {
        if (is_lost() && !std::exchange(is_loss_explained_, true) && marker_->attempt().needs_mark()) {
            marker_->attempt().note_unmarked_write();
        }
    }

    Connection& connection_;
    std::shared_ptr<const Marker> marker_;
    Replies* our_replies_ = nullptr;  ///< set during OurTurn
    Message message_;
    bool is_in_work_ = false;
    bool has_notified_ = false;
    bool is_loss_explained_ = false;
    Watch<WatchedConnection> watch_;
};

/// The same loan, which is watched for as long as the handler or one of its threads keeps it.
inline std::shared_ptr<pqxx::connection> watched_loan(std::shared_ptr<pqxx::connection> loan,
                                                      const std::shared_ptr<const Marker>& marker) {
    struct Both {
        std::shared_ptr<pqxx::connection> loan;
        std::shared_ptr<WatchedConnection> watched;  // ends before the connection returns to its pool
    };
    pqxx::connection& connection = *loan;
    return {std::make_shared<Both>(Both{std::move(loan), WatchedConnection::of(connection, marker)}), &connection};
}

}  // namespace idempotency::libpqxx::detail
