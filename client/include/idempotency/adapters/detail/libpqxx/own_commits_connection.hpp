// Own commits: watches the connection of a Work whose key has no mark yet.
//
// A Work marks in its own commit, or before SQL that commits earlier. But some SQL bypasses the Work, and libpqxx shows
// us only its result. We then mark after that statement, which is the earliest that we hear of it.
#pragma once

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
class WatchedConnection {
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

    WatchedConnection(Connection& connection, std::shared_ptr<const Marker> marker)
        : connection_(connection), marker_(std::move(marker)), watch_(opened(connection), *this) {
        allow_reconnecting(connection_, false);
    }
    WatchedConnection(const WatchedConnection&) = delete;
    WatchedConnection& operator=(const WatchedConnection&) = delete;
    ~WatchedConnection() {
        if (is_lost()) {
            notice_loss();
        }
        allow_reconnecting(connection_, true);
    }

    [[nodiscard]] const Marker& marker() const noexcept { return *marker_; }
    [[nodiscard]] PGTransactionStatusType status() const noexcept { return PQtransactionStatus(watch_.raw()); }
    [[nodiscard]] bool is_lost() const noexcept { return watch_.is_lost(); }
    /// Whether the open Work has sent a notification, which is an effect that PostgreSQL does not count as a write.
    [[nodiscard]] bool has_notified() const noexcept { return has_notified_; }

private:
    friend class Watch<WatchedConnection>;

    /// The results so far of one message of the handler, which can have several statements.
    struct Message {
        bool may_have_written = false;
        bool has_commit = false;
    };

    void see(const PGresult* result) {
        const std::string_view tag = PQcmdStatus(const_cast<PGresult*>(result));
        const std::string sqlstate = field(result, PG_DIAG_SQLSTATE);
        const char* const name = PQnfields(result) > 0 ? PQfname(result, 0) : nullptr;  // COPY has no names
        const std::string_view column = name != nullptr ? name : "";
        if (our_replies_ != nullptr) {
            our_replies_->has_savepoint |= tag == "SAVEPOINT";
            our_replies_->has_mark |=
                column == "idempotency_mark" && PQntuples(result) > 0 && *PQgetvalue(result, 0, 0) == 't';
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
        if (after == PQTRANS_IDLE) {  // SQL of the handler has ended the transaction of the Work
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

    void notice_loss() const {
        if (is_in_work_) {  // the Work has rolled back, or has committed with its mark
            marker_->attempt().note_error("08006");
        } else if (marker_->attempt().needs_mark()) {  // a statement without a result may have committed by itself
            marker_->attempt().note_unmarked_write();
        }
    }

    Connection& connection_;
    std::shared_ptr<const Marker> marker_;
    Replies* our_replies_ = nullptr;  ///< set during OurTurn
    Message message_;
    bool is_in_work_ = true;
    bool has_notified_ = false;
    Watch<WatchedConnection> watch_;
};

}  // namespace idempotency::libpqxx::detail
