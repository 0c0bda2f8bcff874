// Pipelines of statements, their preparation, and their time limit.
#include "pipeline.hpp"

#include <poll.h>

#include <algorithm>
#include <string_view>
#include <utility>

#include "connection_state.hpp"
#include "idempotency/adapters/detail/libpq_error.hpp"
#include "idempotency/core/key.hpp"
#include "idempotency/detail/usage_error.hpp"
#include "socket.hpp"

namespace idempotency {
namespace {

/// How many statements we prepare per connection. Further statements are parsed each time, because an application that
/// builds its SQL text would otherwise fill PostgreSQL's memory.
constexpr std::size_t prepared_statements_max = 256;

/// The largest message that we send, in bytes. PostgreSQL closes a connection that sends more than 1 GB at once.
constexpr std::size_t message_size_max = (std::size_t{1} << 30) - 1024;

constexpr std::size_t parameters_max = 65'535;

constexpr std::string_view name_prefix = "idempotency_";

/// How many bytes a server's host takes for certain while PostgreSQL is not reading.
constexpr std::size_t receive_buffer_min = std::size_t{32} * 1024;

std::size_t size_of(const Statement& statement) {
    std::size_t size = statement.sql.size();
    for (const Parameter& parameter : statement.parameters) {
        size += parameter.value() ? parameter.value()->size() : 0;
    }
    return size;
}

/// Estimates how many bytes a pipeline sends, with the framing of its messages.
std::size_t size_of(const std::vector<Statement>& statements) {
    constexpr std::size_t per_statement = 100;
    constexpr std::size_t per_parameter = 6;
    std::size_t size = 0;
    for (const Statement& statement : statements) {
        size += size_of(statement) + per_statement + per_parameter * statement.parameters.size();
    }
    return size;
}

/// Makes a connection non-blocking while this object lives, so that we can stop waiting at the deadline. A connection
/// that has missed the deadline must be closed. It stays non-blocking, so that closing it cannot block either.
class Limited {
public:
    Limited(PGconn* connection, TimePoint deadline)
        : connection_(connection), deadline_(deadline), before_(PQisnonblocking(connection)) {
        if (deadline != no_deadline) {
            PQsetnonblocking(connection, 1);
        }
    }
    Limited(const Limited&) = delete;
    Limited& operator=(const Limited&) = delete;
    ~Limited() {
        if (spares_slow_reader_) {
            allow_slow_reader(connection_, false);
        }
        if (!is_late_ && PQisnonblocking(connection_) != before_) {
            PQsetnonblocking(connection_, before_);
        }
    }

    /// Keeps our tcp_user_timeout from cutting a large write for as long as the server's host responds. We have to
    /// watch the socket for that, so a write that is too large for non-blocking mode goes without the timeout.
    void spare_slow_reader(std::size_t bytes) {
        if (bytes <= receive_buffer_min || state_of(connection_).default_user_timeout == 0) {
            return;
        }
        spares_slow_reader_ = true;
        allow_slow_reader(connection_, true);
        if (bytes <= detail::nonblocking_bytes_max) {
            PQsetnonblocking(connection_, 1);
        }
    }

    [[nodiscard]] bool is_late() const noexcept { return is_late_; }

    /// Waits for a result, but only until the deadline. Call this function before PQgetResult, which has no timeout.
    /// @return false after the deadline
    [[nodiscard]] bool wait_for_result() {
        return (deadline_ == no_deadline && !spares_slow_reader_) || wait_while_busy();
    }

    /// Waits until libpq has a result, or knows that no further one will come.
    /// @return false after the deadline
    [[nodiscard]] bool wait_while_busy() {
        while (PQstatus(connection_) == CONNECTION_OK) {
            const int unsent = PQflush(connection_);
            if (unsent < 0 || PQisBusy(connection_) == 0) {
                break;
            }
            if (!wait_for_socket(unsent == 0 ? POLLIN : POLLIN | POLLOUT)) {
                return false;
            }
            if (PQconsumeInput(connection_) == 0) {
                break;  // PQgetResult has the reason
            }
        }
        return true;
    }

    /// Throws away the next row of a COPY TO STDOUT.
    /// @return false after the last row
    [[nodiscard]] bool skip_copied_row() {
        char* row = nullptr;
        const int size = PQgetCopyData(connection_, &row, deadline_ == no_deadline ? 0 : 1);
        PQfreemem(row);
        return size > 0 || (size == 0 && wait_for_socket(POLLIN) && PQconsumeInput(connection_) == 1);
    }

private:
    [[nodiscard]] bool wait_for_socket(int events) {
        pollfd waiting{PQsocket(connection_), static_cast<short>(events), 0};
        const auto now = std::chrono::steady_clock::now();
        if (now >= deadline_) {
            is_late_ = true;
            return false;
        }
        if (spares_slow_reader_) {
            allow_slow_reader(connection_, is_host_responding(connection_));
        }
        // Some versions of libpq leave the end of a large TLS record in OpenSSL's buffer, where poll() cannot see it.
        // So the caller reads ten times a second, even if the socket has nothing.
        const auto left = std::chrono::ceil<std::chrono::milliseconds>(deadline_ - now).count();
        poll(&waiting, 1, static_cast<int>(std::min<long long>(left, 100)));
        return true;
    }

    PGconn* connection_;
    TimePoint deadline_;
    int before_;
    bool is_late_ = false;
    bool spares_slow_reader_ = false;
};

using detail::error_in;
using detail::field;

bool has_succeeded(ExecStatusType status) {
    return status == PGRES_COMMAND_OK || status == PGRES_TUPLES_OK || status == PGRES_EMPTY_QUERY;
}

/// A message that we have sent, and that gets a result.
struct Sent {
    enum class Kind {
        preparation,
        statement,      ///< sent as text, or prepared in this pipeline
        old_statement,  ///< prepared in an earlier pipeline
    };

    Kind kind;
    /// The SQL text of a newly prepared statement, so that we can erase it from ConnectionState::prepared on failure.
    const std::string* new_text = nullptr;
};
using Expected = std::vector<Sent>;

/// The parameters of a statement as libpq wants them.
struct Values {
    std::vector<const char*> texts;
    std::vector<int> lengths;
    std::vector<int> formats;

    void take(const std::vector<Parameter>& parameters) {
        texts.clear();
        lengths.clear();
        formats.clear();
        for (const Parameter& parameter : parameters) {
            const std::optional<std::string>& value = parameter.value();
            texts.push_back(value ? value->c_str() : nullptr);
            lengths.push_back(value ? static_cast<int>(value->size()) : 0);
            formats.push_back(parameter.is_binary() ? 1 : 0);
        }
    }
};

/// Returns the name for a prepared statement. The name contains a hash of the SQL, because a pooler may share our
/// session with other clients. If one of them has prepared a statement of the same name, it has the same SQL.
std::string name_of(const std::string& sql, unsigned number) {
    const std::string_view parts[] = {sql};
    return std::string(name_prefix) + derived_key(parts).to_string() + '_' + std::to_string(number);
}

/// Sends the statements, and prepares those that are new if the connection uses prepared statements. The application's
/// own SQL is prepared only with ConnectionState::prepares_for_application.
/// @return nothing if libpq could not send them
std::optional<Expected> send(PGconn* connection, const std::vector<Statement>& statements) {
    ConnectionState& state = state_of(connection);
    Expected expected;
    expected.reserve(2 * statements.size() + 2);
    // libpq applies the single-row mode of the last query to the first message of a pipeline, so that message must have
    // no rows.
    if (std::exchange(state.may_be_in_row_mode, false)) {
        expected.push_back({Sent::Kind::preparation});
        if (PQsendPrepare(connection, "", "", 0, nullptr) == 0) {
            return std::nullopt;
        }
    }
    Values values;
    for (const auto& [sql, parameters, result, author, is_from_handler] : statements) {
        const bool prepares = state.prepares && (author == Author::library || state.prepares_for_application);
        auto known = prepares ? state.prepared.find(sql) : state.prepared.end();
        const bool is_old = known != state.prepared.end();
        // cppcheck-suppress knownConditionTrueFalse ; find() can succeed
        if (prepares && !is_old && state.prepared.size() < prepared_statements_max) {
            known = state.prepared.emplace(sql, name_of(sql, ++state.names_given)).first;
            expected.push_back({Sent::Kind::preparation, &sql});
            if (PQsendPrepare(connection, known->second.c_str(), sql.c_str(), 0, nullptr) == 0) {
                return std::nullopt;
            }
        }
        values.take(parameters);
        const int count = static_cast<int>(parameters.size());
        const int format = result == Format::binary ? 1 : 0;
        // cppcheck-suppress knownConditionTrueFalse
        expected.push_back({is_old ? Sent::Kind::old_statement : Sent::Kind::statement});
        const int sent = known != state.prepared.end()
                             ? PQsendQueryPrepared(connection, known->second.c_str(), count, values.texts.data(),
                                                   values.lengths.data(), values.formats.data(), format)
                             : PQsendQueryParams(connection, sql.c_str(), count, nullptr, values.texts.data(),
                                                 values.lengths.data(), values.formats.data(), format);
        if (sent == 0) {
            return std::nullopt;
        }
    }
    // Expect one more reply, for the pipeline's Sync message. Without BEGIN, PostgreSQL commits at the Sync, so that
    // reply can be an error too.
    expected.push_back({Sent::Kind::statement});
    return PQpipelineSync(connection) == 1 ? std::optional(std::move(expected)) : std::nullopt;
}

/// Ends a COPY in which PostgreSQL waits for rows or sends them, so that the connection can go on.
void end_copy(PGconn* connection, ExecStatusType status, Limited& limited) {
    if (status == PGRES_COPY_IN) {
        PQputCopyEnd(connection, "COPY does not work here");
        return;
    }
    while (limited.skip_copied_row()) {}
}

/// Whether the error concerns our prepared statements, so that the statement can work if it is sent again. A prepared
/// statement can be outdated or dropped, and a pooler can give us a session that lacks it or already has its name.
bool is_about_preparation(PGconn* connection, const PGresult* result, const Sent& failed) {
    const std::string sqlstate = field(result, PG_DIAG_SQLSTATE);
    const bool names_ours = field(result, PG_DIAG_MESSAGE_PRIMARY).contains(name_prefix);
    if (sqlstate == "42P05" && names_ours) {
        // Somebody else has prepared our statement in this session, so a pooler is sharing the session.
        state_of(connection).prepares = false;
        return true;
    }
    const std::string source = field(result, PG_DIAG_SOURCE_FUNCTION);
    return failed.kind == Sent::Kind::old_statement &&
           ((sqlstate == "26000" && names_ours) ||
            // "cached plan must not change result type" has only the general SQLSTATE feature_not_supported.
            (sqlstate == "0A000" && (source.empty() || source == "RevalidateCachedQuery")));
}

/// Forgets the preparations from `failed` on, because PostgreSQL ignores the rest of a pipeline after an error.
void forget_unprepared(PGconn* connection, const Expected& expected, std::size_t failed) {
    for (std::size_t i = failed; i < expected.size(); ++i) {
        if (expected[i].new_text != nullptr) {
            state_of(connection).prepared.erase(*expected[i].new_text);
        }
    }
}

/// Reads up to the synchronisation point of the pipeline.
Reply receive(PGconn* connection, const Expected& expected, Limited& limited) {
    Reply reply;
    reply.results.reserve(expected.size());
    std::size_t successes = 0;
    for (int nothing = 0; nothing < 2;) {
        if (!limited.wait_for_result()) {
            reply.end = Reply::End::late;
            return reply;
        }
        ResultHandle result(PQgetResult(connection));
        if (!result) {
            ++nothing;  // one null ends each statement, and two in a row mean that nothing more will come
            continue;
        }
        nothing = 0;
        const ExecStatusType status = PQresultStatus(result.get());
        if (status == PGRES_PIPELINE_SYNC) {
            reply.end = Reply::End::complete;
            return reply;
        }
        if (status == PGRES_COPY_IN || status == PGRES_COPY_OUT) {
            end_copy(connection, status, limited);
            reply.error = Error("0A000", "COPY does not work here", {},
                                "Run COPY on native_handle() with libpq's functions for it.");
            forget_unprepared(connection, expected, successes);
        } else if (reply.error) {
            continue;  // only the first error counts
        } else if (has_succeeded(status)) {
            reply.last_command = PQcmdStatus(result.get());
            reply.has_committed |= reply.last_command == "COMMIT";
            if (expected[successes++].kind != Sent::Kind::preparation) {
                reply.results.emplace_back(result.release());
            }
        } else {
            reply.error = error_in(result.get());
            reply.has_wrong_parameters =
                detail::is_about_parameters(reply.error->sqlstate(), field(result.get(), PG_DIAG_SOURCE_FUNCTION));
            reply.is_outdated = is_about_preparation(connection, result.get(), expected[successes]);
            forget_unprepared(connection, expected, successes);
            if (reply.is_outdated) {
                state_of(connection).prepared.clear();  // our other prepared statements are probably outdated too
            }
        }
    }
    return reply;
}

Error connection_is_busy() {
    return {"55006",
            "the connection is busy with another statement",
            {},
            "Read all results of a statement that you sent yourself before you use the connection here."};
}

}  // namespace

void read_end_of_reply(PGconn* connection, TimePoint deadline) {
    if (PQtransactionStatus(connection) == PQTRANS_ACTIVE && PQpipelineStatus(connection) == PQ_PIPELINE_OFF) {
        // Ignore a timeout here. The connection then stays busy, which the caller or the next statement notices.
        (void)Limited(connection, deadline).wait_while_busy();
    }
}

void check_connection_is_free(PGconn* connection, TimePoint deadline) {
    read_end_of_reply(connection, deadline);
    if (PQtransactionStatus(connection) == PQTRANS_ACTIVE) {
        throw connection_is_busy();
    }
}

void check_statement(const Statement& statement) {
    const std::size_t size = size_of(statement);
    if (statement.parameters.size() > parameters_max) {
        throw Error("54023", "the statement has too many parameters",
                    "It has " + std::to_string(statement.parameters.size()) + ", and PostgreSQL takes 65535.",
                    "Send the rows as arrays: INSERT INTO ... SELECT * FROM unnest($1::text[], $2::integer[])");
    }
    if (size > message_size_max) {
        throw Error("54000", "the statement is too large",
                    "It has " + std::to_string(size) + " bytes with its parameters, and PostgreSQL takes 1 GB.",
                    "Send it in parts.");
    }
    if (statement.sql.contains('\0')) {
        throw Error("22021", "the statement contains a NUL byte", "PostgreSQL would run only the text before it.",
                    "Send the value as a parameter.");
    }
}

Reply run_pipeline(PGconn* connection, const std::vector<Statement>& statements, TimePoint deadline) {
    if (PQstatus(connection) != CONNECTION_OK) {
        // Even a COMMIT is not in doubt here, because it has not been sent.
        throw Error("08006", "connection lost: " + message_of(connection));
    }
    read_end_of_reply(connection, deadline);
    if (PQpipelineStatus(connection) != PQ_PIPELINE_OFF || PQenterPipelineMode(connection) == 0) {
        throw connection_is_busy();
    }
    Limited limited(connection, deadline);
    limited.spare_slow_reader(size_of(statements));
    const std::optional<Expected> expected = send(connection, statements);
    if (!expected && PQstatus(connection) == CONNECTION_OK) {
        throw Error("53200", "the statement could not be sent: " + message_of(connection));
    }
    Reply reply = expected ? receive(connection, *expected, limited) : Reply();
    if (reply.end == Reply::End::complete) {
        PQexitPipelineMode(connection);
    }
    return reply;
}

void skip_unread_results(PGconn* connection, TimePoint deadline) {
    if (PQtransactionStatus(connection) != PQTRANS_ACTIVE || PQpipelineStatus(connection) != PQ_PIPELINE_OFF) {
        return;
    }
    Limited limited(connection, deadline);
    while (PQstatus(connection) == CONNECTION_OK && !limited.is_late() && limited.wait_for_result()) {
        const ResultHandle result(PQgetResult(connection));
        const ExecStatusType status = PQresultStatus(result.get());
        if (!result || status == PGRES_COPY_BOTH) {
            return;
        }
        if (status == PGRES_COPY_IN || status == PGRES_COPY_OUT) {
            end_copy(connection, status, limited);
        }
    }
}

ResultHandle run_command(PGconn* connection, const char* sql, TimePoint deadline) {
    if (deadline == no_deadline) {
        return ResultHandle(PQexec(connection, sql));
    }
    skip_unread_results(connection, deadline);
    Limited limited(connection, deadline);
    ResultHandle last;
    if (PQsendQuery(connection, sql) == 1) {
        while (limited.wait_for_result()) {
            ResultHandle result(PQgetResult(connection));
            if (!result) {
                return last;
            }
            last = std::move(result);
        }
    }
    return nullptr;
}

}  // namespace idempotency
