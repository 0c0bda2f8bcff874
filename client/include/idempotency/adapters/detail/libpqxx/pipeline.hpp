// Sends several of our statements in one round trip, and keeps them prepared on a connection of libpqxx.
#pragma once

#include <libpq-events.h>
#include <libpq-fe.h>

#include <functional>
#include <map>
#include <memory>
#include <new>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "libpq.hpp"

namespace idempotency::libpqxx::detail {

/// What we have prepared for one connection: our statements, and its connection string.
/// Behind a pooler such as PgBouncer, the next transaction can get another session. So nothing is prepared before
/// see_process().
class Prepared {
public:
    /// libpq keeps the object until the connection ends.
    /// @param connection can be null
    [[nodiscard]] static std::shared_ptr<Prepared> of(PGconn* connection) {
        if (const std::shared_ptr<Prepared>* const known = known_of(connection)) {
            return *known;
        }
        auto prepared = std::make_unique<std::shared_ptr<Prepared>>(std::make_shared<Prepared>());
        if (connection == nullptr) {
            return *prepared;
        }
        if (PQregisterEventProc(connection, on_event, "idempotency", nullptr) == 0 ||
            PQsetInstanceData(connection, on_event, prepared.get()) == 0) {
            throw std::bad_alloc();
        }
        return *prepared.release();
    }

    /// Finds out whether the connection is direct. A pooler gives libpq a process id of its own, because it has to
    /// forward cancel requests.
    /// @param process the result of pg_backend_pid()
    void see_process(const PGconn* connection, std::string_view process) {
        is_direct_ = process == std::to_string(PQbackendPID(connection));
    }

    /// The first request on a connection prepares nothing, because it may be the only request, or a new attempt after
    /// our statements were dropped.
    void begin_request() noexcept { is_on_ = is_direct_.value_or(false); }

    /// Prepares a statement that is new, which takes a round trip.
    /// @return null if the statement has to be sent as text
    /// @throws Error
    [[nodiscard]] const std::string* name_of(PGconn* connection, const std::string& sql,
                                             std::chrono::milliseconds timeout) {
        if (!is_on_ || is_given_up_) {
            return nullptr;
        }
        if (const auto known = names_.find(sql); known != names_.end()) {
            return &known->second;
        }
        std::string name = std::string(prefix) + std::to_string(++names_given_);
        send_and_wait(connection, timeout,
                      [&] { return PQsendPrepare(connection, name.c_str(), sql.c_str(), 0, nullptr) != 0; });
        return &names_.emplace(sql, std::move(name)).first->second;
    }

    /// Runs a statement as a transaction of its own, and prepares it if it comes for the second time. The first time
    /// may be the only one, because some applications connect for each request.
    /// @throws Error
    Result run_alone(PGconn* connection, const protocol::Query& query, std::chrono::milliseconds timeout) {
        if (is_given_up_ || sent_alone_.insert(query.sql).second) {
            return execute(connection, query, timeout);
        }
        if (!is_direct_.has_value()) {
            const Result process =
                execute(connection, {"SELECT pg_catalog.pg_backend_pid()::pg_catalog.text"}, timeout);
            see_process(connection, first_row(process).at(0).value());
        }
        begin_request();
        try {
            const std::string* const name = name_of(connection, query.sql, timeout);
            return send_and_wait(connection, timeout, [&] { return Arguments(query).send(connection, name); });
        } catch (const Error&) {
            if (!is_given_up_) {
                throw;
            }
        }
        return execute(connection, query, timeout);  // the prepared statement was unusable, so it has done nothing
    }

    /// Whether we have stopped preparing, because a prepared statement may have become unusable.
    [[nodiscard]] bool is_given_up() const noexcept { return is_given_up_; }

    /// Calls conninfo_of() only once, because libpq copies all of its options for each call.
    [[nodiscard]] const std::string& conninfo(PGconn* connection) {
        if (conninfo_.empty()) {
            conninfo_ = conninfo_of(connection);
        }
        return conninfo_;
    }

    /// Whether the error is about one of our names, and not about the work of a statement.
    [[nodiscard]] static bool is_about_name(std::string_view sqlstate, std::string_view message) noexcept {
        return (sqlstate == "26000" || sqlstate == "42P05") && message.find(prefix) != std::string_view::npos;
    }

private:
    static constexpr std::string_view prefix = "idempotency_libpqxx_";

    static std::shared_ptr<Prepared>* known_of(const PGconn* connection) {
        return static_cast<std::shared_ptr<Prepared>*>(PQinstanceData(connection, on_event));
    }

    static int on_event(PGEventId id, void* event, void*) noexcept {
        if (id == PGEVT_RESULTCREATE) {
            const auto* const created = static_cast<PGEventResultCreate*>(event);
            if (const auto* const known = known_of(created->conn)) {
                (*known)->see(created->result);
            }
        } else if (id == PGEVT_CONNRESET) {
            if (const auto* const known = known_of(static_cast<PGEventConnReset*>(event)->conn)) {
                **known = Prepared();
            }
        } else if (id == PGEVT_CONNDESTROY) {
            // NOLINTNEXTLINE(cppcoreguidelines-owning-memory): libpq keeps only a plain pointer for us
            delete known_of(static_cast<PGEventConnDestroy*>(event)->conn);
        }
        return 1;
    }

    /// Stops preparing once the application has dropped prepared statements, because it will do so again. Also stops
    /// after "cached plan must not change result type", which can follow a new installation of our functions.
    void see(PGresult* result) noexcept {
        const std::string_view tag = PQcmdStatus(result);
        const char* const sqlstate = PQresultErrorField(result, PG_DIAG_SQLSTATE);
        is_given_up_ |= tag == "DISCARD ALL" || tag == "DEALLOCATE ALL";
        is_given_up_ |= sqlstate != nullptr && is_about_name(sqlstate, PQresultErrorMessage(result));
        const char* const source = PQresultErrorField(result, PG_DIAG_SOURCE_FUNCTION);
        is_given_up_ |= source != nullptr && std::string_view(source) == "RevalidateCachedQuery";
    }

    std::map<std::string, std::string, std::less<>> names_;  ///< by the text of the statement
    std::set<std::string> sent_alone_;                       ///< the texts that run_alone() has seen
    std::string conninfo_;
    unsigned names_given_ = 0;
    std::optional<bool> is_direct_;  ///< empty before see_process()
    bool is_on_ = false;
    bool is_given_up_ = false;
};

/// One round trip. After an error, the server skips the other statements.
class Pipeline {
public:
    Pipeline(PGconn* connection, Prepared& prepared, std::chrono::milliseconds timeout)
        : connection_(connection), prepared_(prepared), timeout_(timeout) {}

    /// @return the position of the query's result
    std::size_t add(protocol::Query query) {
        queries_.push_back(std::move(query));
        return queries_.size() - 1;
    }

    /// @param sqlstate_if_lost the SQLSTATE to throw if the connection is lost after the statements were sent
    /// @throws Error of the first statement that has failed, or 40001 if its preparation was unusable, so that the
    /// exchange tries again
    std::vector<Result> run(const char* sqlstate_if_lost) {
        const bool was_given_up = prepared_.is_given_up();
        try {
            std::vector<const std::string*> names;
            names.reserve(queries_.size());
            for (const protocol::Query& query : queries_) {
                names.push_back(prepared_.name_of(connection_, query.sql, timeout_));
            }
            return exchange(names, sqlstate_if_lost);
        } catch (const Error& error) {
            if (prepared_.is_given_up() && !was_given_up) {
                throw Error("40001", error.what());
            }
            throw;
        }
    }

private:
#ifdef LIBPQ_HAS_PIPELINING
    std::vector<Result> exchange(const std::vector<const std::string*>& names, const char* sqlstate_if_lost) {
        if (is_lost(connection_) || PQenterPipelineMode(connection_) == 0) {
            throw Error("08006", PQerrorMessage(connection_));
        }
        const RoundTrip trip(connection_, timeout_, sqlstate_if_lost);
        bool is_sent = true;
        for (std::size_t i = 0; i < queries_.size() && is_sent; ++i) {
            is_sent = Arguments(queries_[i]).send(connection_, names[i]);
        }
        PQpipelineSync(connection_);
        std::vector<Result> results = receive(trip);
        PQexitPipelineMode(connection_);
        while (results.size() < queries_.size()) {
            results.emplace_back(nullptr, PQclear);
        }
        for (Result& result : results) {
            result = checked(connection_, result.release(), sqlstate_if_lost);
        }
        return results;
    }

    /// Reads up to the end of the pipeline, or of the connection.
    std::vector<Result> receive(const RoundTrip& trip) {
        std::vector<Result> results;
        results.reserve(queries_.size());
        // One null ends each statement, and two in a row mean that nothing more will come.
        for (int nothing = 0; nothing < 2;) {
            Result result = trip.next_result();
            nothing = result ? 0 : nothing + 1;
            if (PQresultStatus(result.get()) == PGRES_PIPELINE_SYNC) {
                break;
            }
            if (result) {
                results.push_back(std::move(result));
            }
        }
        return results;
    }
#else
    /// Before libpq 14, each statement is a round trip.
    std::vector<Result> exchange(const std::vector<const std::string*>& names, const char* sqlstate_if_lost) {
        std::vector<Result> results;
        for (std::size_t i = 0; i < queries_.size(); ++i) {
            const auto send = [&] { return Arguments(queries_[i]).send(connection_, names[i]); };
            results.push_back(send_and_wait(connection_, timeout_, send, sqlstate_if_lost));
        }
        return results;
    }
#endif

    PGconn* connection_;
    Prepared& prepared_;
    std::chrono::milliseconds timeout_;
    std::vector<protocol::Query> queries_;
};

}  // namespace idempotency::libpqxx::detail
