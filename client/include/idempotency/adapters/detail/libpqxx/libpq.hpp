// Our own statements on a connection of libpqxx. They go through libpq, so libpqxx knows of no transaction, and no
// SQLSTATE is lost. This is the only file that uses a private name of libpqxx.
#pragma once

#include <libpq-fe.h>

#include <memory>
#include <new>
#include <optional>
#include <pqxx/pqxx>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "idempotency/adapters/detail/libpq_error.hpp"
#include "idempotency/error.hpp"
#include "idempotency/service.hpp"
#include "round_trip.hpp"

namespace idempotency::libpqxx::detail {

#if PQXX_VERSION_MAJOR >= 7
using Connection = pqxx::connection;
#else
using Connection = pqxx::connection_base;
#endif

// libpqxx tells nobody but the caller about an error, and has no public way to the connection of libpq that it keeps.
// C++ does not check access in the arguments of an explicit instantiation.
struct RawConnection {
    friend auto member_of(RawConnection);
};
template <auto member>
struct Expose {
    friend auto member_of(RawConnection) { return member; }
};
extern template struct Expose<&Connection::raw_connection>;

/// The connection of libpq, or null if the connection is closed. libpq treats null as a lost connection.
inline PGconn* raw_of(Connection& connection) {
    return static_cast<PGconn*>((connection.*member_of(RawConnection{}))());
}

/// Switches reconnection on or off, because libpqxx 6 would reopen a lost connection, and commit the rest of a
/// transaction statement by statement.
inline void allow_reconnecting([[maybe_unused]] Connection& connection, [[maybe_unused]] bool is_allowed) {
#if PQXX_VERSION_MAJOR < 7
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wdeprecated-declarations"
    connection.inhibit_reactivation(!is_allowed);
#pragma GCC diagnostic pop
#endif
}

/// Opens a closed connection, which a pool for libpqxx 6 can lend because it relies on automatic reconnection.
inline Connection& opened(Connection& connection) {
#if PQXX_VERSION_MAJOR < 7
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wdeprecated-declarations"
    if (!connection.is_open()) {
        connection.disconnect();
        connection.activate();
    }
#pragma GCC diagnostic pop
#endif
    return connection;
}

/// Reads the end of a COPY, which libpqxx leaves unread. Until then, the state of the transaction is not known, and no
/// pipeline can begin.
inline void finish_copy(PGconn* connection) noexcept {
    if (PQtransactionStatus(connection) == PQTRANS_ACTIVE) {
        PQclear(PQexec(connection, ""));
    }
}

/// @throws ProgramError if the connection is in a transaction
inline void require_idle(PGconn* connection) {
    finish_copy(connection);
    if (PQtransactionStatus(connection) != PQTRANS_IDLE && !is_lost(connection)) {
        throw ProgramError("the pool has lent a connection that is in a transaction");
    }
}

/// A connection string for another connection like this one.
inline std::string conninfo_of(PGconn* connection) {
    const std::unique_ptr<PQconninfoOption, decltype(&PQconninfoFree)> options(PQconninfo(connection), PQconninfoFree);
    if (!options) {
        throw std::bad_alloc();
    }
    std::string conninfo;
    for (const PQconninfoOption* option = options.get(); option->keyword != nullptr; ++option) {
        if (option->val == nullptr) {
            continue;
        }
        conninfo.append(option->keyword).append("='");
        for (const char c : std::string_view(option->val)) {
            if (c == '\'' || c == '\\') {
                conninfo += '\\';
            }
            conninfo += c;
        }
        conninfo += "' ";
    }
    return conninfo;
}

using idempotency::detail::field;

/// Takes ownership of the reply to a statement.
/// @throws Error if the statement has failed
inline Result checked(const PGconn* connection, PGresult* reply, const char* sqlstate_if_lost) {
    Result result(reply, PQclear);
    const ExecStatusType status = PQresultStatus(result.get());
    if (status == PGRES_COMMAND_OK || status == PGRES_TUPLES_OK) {
        return result;
    }
    const std::string sqlstate = field(result.get(), PG_DIAG_SQLSTATE);
    if (is_lost(connection) || sqlstate.empty()) {
        throw Error(sqlstate_if_lost, PQerrorMessage(connection));
    }
    throw idempotency::detail::error_in(result.get());
}

/// A statement as libpq takes it. Its rows come in binary format, so each column that we read is a text or a record.
class Arguments {
public:
    /// @param query must outlive this object
    explicit Arguments(const protocol::Query& query)
        : sql_(query.sql.c_str()), count_(static_cast<int>(query.values.size())) {
        for (const std::optional<std::string>& value : query.values) {
            values_.push_back(value ? value->c_str() : nullptr);
            is_huge_ |= value && value->size() > idempotency::detail::nonblocking_bytes_max;
        }
        if (query.ends_with_bytes) {
            lengths_.resize(values_.size());
            formats_.resize(values_.size());
            lengths_.back() = length_of(query.values.back().value());
            formats_.back() = binary;
        }
    }

    /// @param name the name of the prepared statement, or null
    [[nodiscard]] bool send(PGconn* connection, const std::string* name) const {
        if (is_huge_) {
            PQsetnonblocking(connection, 0);
        }
        return (name != nullptr ? PQsendQueryPrepared(connection, name->c_str(), count_, values_.data(),
                                                      lengths_.data(), formats_.data(), binary)
                                : PQsendQueryParams(connection, sql_, count_, nullptr, values_.data(), lengths_.data(),
                                                    formats_.data(), binary)) != 0;
    }

private:
    static constexpr int binary = 1;

    static int length_of(const std::string& bytes) {
        if (!std::in_range<int>(bytes.size())) {
            throw Error("54000", "the response is too large for PostgreSQL");
        }
        return static_cast<int>(bytes.size());
    }

    const char* sql_;
    int count_;
    bool is_huge_ = false;
    std::vector<const char*> values_;
    std::vector<int> lengths_;  ///< empty, as are the formats, if all values are text
    std::vector<int> formats_;
};

/// Runs one statement with a timeout.
/// @param send calls one of libpq's PQsend functions, and returns whether that has succeeded
/// @throws Error
template <typename Send>
Result send_and_wait(PGconn* connection, std::chrono::milliseconds timeout, Send send,
                     const char* sqlstate_if_lost = "08006") {
    finish_copy(connection);
    const RoundTrip trip(connection, timeout, sqlstate_if_lost);
    return checked(connection, trip.last_result(send()).release(), sqlstate_if_lost);
}

/// @throws Error
inline Result execute(PGconn* connection, const protocol::Query& query,
                      std::chrono::milliseconds timeout = idempotency::detail::default_database_timeout) {
    return send_and_wait(connection, timeout, [&] { return Arguments(query).send(connection, nullptr); });
}

/// Runs a text that can have several statements.
/// @throws Error
inline void execute_text(PGconn* connection, const char* sql, std::chrono::milliseconds timeout) {
    send_and_wait(connection, timeout, [&] { return PQsendQuery(connection, sql) != 0; });
}

/// The first row of a result, or no values if the result has no row.
inline protocol::Values first_row(const Result& result) {
    protocol::Values row;
    for (int column = 0; PQntuples(result.get()) > 0 && column < PQnfields(result.get()); ++column) {
        std::optional<std::string>& value = row.emplace_back();
        if (PQgetisnull(result.get(), 0, column) == 0) {
            value.emplace(PQgetvalue(result.get(), 0, column), PQgetlength(result.get(), 0, column));
        }
    }
    return row;
}

}  // namespace idempotency::libpqxx::detail
