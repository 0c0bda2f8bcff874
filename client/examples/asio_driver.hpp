// A driver for asynchronous libpq on Boost.Asio. It is an example to copy, and protocol.hpp explains it.
// Link idempotency::protocol and libpq. Run its io_context in one thread, which never waits.
//
//     example::Database database("dbname=shop");
//     const http::Response response = co_await database.handle(operation, Actor::of(user), request, create_order);
//
// It leaves out steps, savepoints for a handler's own transactions, COPY, time limits,
// and a limit for the number of connections.
#pragma once

#include <libpq-fe.h>
#include <unistd.h>

#include <utility>
// Asio comes after that header, since version 1.74 uses it and does not include it.
#include <boost/asio/awaitable.hpp>
#include <boost/asio/posix/stream_descriptor.hpp>
#include <boost/asio/post.hpp>
#include <boost/asio/redirect_error.hpp>
#include <boost/asio/steady_timer.hpp>
#include <boost/asio/this_coro.hpp>
#include <boost/asio/use_awaitable.hpp>
#include <exception>
#include <functional>
#include <idempotency/protocol.hpp>
#include <memory>
#include <optional>
#include <string>
#include <variant>
#include <vector>

namespace example {

namespace asio = boost::asio;
namespace http = idempotency::http;
namespace protocol = idempotency::protocol;
using asio::awaitable;
using idempotency::Error;
using idempotency::ProgramError;
using protocol::Values;

/// A connection that runs one statement at a time. It throws the errors that Exchange::failed expects.
class Connection {
public:
    /// libpq blocks while it looks up the name of a host. Use hostaddr, or a Unix socket.
    awaitable<void> open(std::string conninfo) {
        PQconninfoOption* const options = PQconninfoParse(conninfo.c_str(), nullptr);
        if (options == nullptr) {  // libpq's own message can quote the password
            throw ProgramError("the connection string is malformed");
        }
        PQconninfoFree(options);
        raw_.reset(PQconnectStart(conninfo.c_str()));
        auto state = PQstatus(raw()) == CONNECTION_BAD ? PGRES_POLLING_FAILED : PGRES_POLLING_WRITING;
        while (state == PGRES_POLLING_READING || state == PGRES_POLLING_WRITING) {
            co_await until_ready(state == PGRES_POLLING_READING ? Socket::wait_read : Socket::wait_write);
            state = PQconnectPoll(raw());
        }
        if (state != PGRES_POLLING_OK || PQsetnonblocking(raw(), 1) != 0) {
            throw Error("08001", PQerrorMessage(raw()));
        }
    }

    /// @return the first row, which is empty if there is none
    awaitable<Values> run(std::string sql, Values values = {}) {
        send(sql, values);
        const Result result = co_await receive();
        require_success(result.get(), "08006");
        co_return first_row(result.get());
    }

    awaitable<void> commit() {
        send("COMMIT", {});
        const Result result = co_await receive();
        require_success(result.get(), "08007");  // without a reply, nobody knows whether it has committed
        if (std::string(PQcmdStatus(result.get())) != "COMMIT") {
            throw Error("25P02", "the transaction had failed and was rolled back");
        }
    }

    [[nodiscard]] PGTransactionStatusType status() const { return PQtransactionStatus(raw()); }

private:
    using Socket = asio::posix::stream_descriptor;
    using Result = std::unique_ptr<PGresult, decltype(&PQclear)>;

    [[nodiscard]] PGconn* raw() const { return raw_.get(); }
    [[nodiscard]] bool is_lost() const { return PQstatus(raw()) != CONNECTION_OK; }

    /// libpq can close or replace its socket in any call, so Asio gets a duplicate.
    awaitable<void> until_ready(Socket::wait_type event) {
        Socket socket(co_await asio::this_coro::executor, dup(PQsocket(raw())));
        co_await socket.async_wait(event, asio::use_awaitable);
    }

    void send(const std::string& sql, const Values& values) {
        std::vector<const char*> texts;
        for (const std::optional<std::string>& value : values) {
            if (value && value->find('\0') != std::string::npos) {  // libpq would cut it there
                throw Error("22021", "a parameter contains a NUL byte");
            }
            texts.push_back(value ? value->c_str() : nullptr);
        }
        const int count = static_cast<int>(texts.size());
        if (PQsendQueryParams(raw(), sql.c_str(), count, nullptr, texts.data(), nullptr, nullptr, 0) == 0 &&
            !is_lost()) {
            throw Error("55000", PQerrorMessage(raw()));  // for example, another statement still runs
        }
    }

    awaitable<Result> receive() {
        while (!is_lost() && PQflush(raw()) == 1) {
            co_await until_ready(Socket::wait_write);
        }
        Result last(nullptr, PQclear);
        while (PQconsumeInput(raw()) != 0 && !is_lost()) {
            if (PQisBusy(raw()) != 0) {
                co_await until_ready(Socket::wait_read);
                continue;
            }
            PGresult* const next = PQgetResult(raw());
            if (next == nullptr) {
                break;
            }
            last.reset(next);
            if (PQresultStatus(next) == PGRES_COPY_IN || PQresultStatus(next) == PGRES_COPY_OUT) {
                throw ProgramError("this driver has no COPY. Use INSERT or SELECT.");
            }
        }
        co_return last;
    }

    void require_success(const PGresult* result, const char* sqlstate_if_lost) const {
        if (is_lost()) {
            throw Error(sqlstate_if_lost, PQerrorMessage(raw()));
        }
        if (PQresultStatus(result) == PGRES_FATAL_ERROR) {
            const char* const sqlstate = PQresultErrorField(result, PG_DIAG_SQLSTATE);
            throw Error(sqlstate != nullptr ? sqlstate : sqlstate_if_lost, PQerrorMessage(raw()));
        }
    }

    static Values first_row(const PGresult* result) {
        Values row;
        for (int column = 0; PQntuples(result) > 0 && column < PQnfields(result); ++column) {
            const bool is_null = PQgetisnull(result, 0, column) != 0;
            row.push_back(is_null ? std::nullopt : std::optional<std::string>(PQgetvalue(result, 0, column)));
        }
        return row;
    }

    std::unique_ptr<PGconn, decltype(&PQfinish)> raw_{nullptr, PQfinish};
};

/// The transaction as a handler gets it. It notes the facts that Exchange::handled needs.
class Transaction {
public:
    explicit Transaction(Connection& connection) : connection_(connection) {}

    /// @return the first row, which is empty if there is none
    awaitable<Values> run(std::string sql, Values values = {}) {
        if (connection_.status() == PQTRANS_IDLE) {  // this statement would commit by itself
            throw ProgramError("the handler has ended the transaction of its request. Use a savepoint.");
        }
        seen_.has_statement = true;
        try {
            co_return co_await connection_.run(std::move(sql), std::move(values));
        } catch (const Error& error) {
            if (error.sqlstate() != "25P02") {  // that one only follows another error
                seen_.sqlstates.push_back(error.sqlstate());
            }
            throw;
        }
    }

    [[nodiscard]] protocol::Seen seen() const {
        protocol::Seen seen = seen_;
        if (connection_.status() != PQTRANS_INTRANS) {
            seen.failure = seen.sqlstates.empty() ? "25P01" : seen.sqlstates.back();
        }
        return seen;
    }

private:
    Connection& connection_;
    protocol::Seen seen_{.has_statement = false};
};

using Handler =
    std::function<awaitable<http::Response>(Transaction&, const http::Request&, idempotency::BasicContext&)>;

/// The idle connections, and the state that all requests share. It must outlive them.
class Database {
public:
    explicit Database(std::string conninfo, const protocol::Options& options = {})
        : conninfo_(std::move(conninfo)), service_(options) {}

    /// Runs the handler for a new key, and returns the stored response for a retry. Every exception becomes a response.
    /// Let it run to its end, even if the client hangs up.
    awaitable<http::Response> handle(idempotency::Operation operation,
                                     std::variant<idempotency::Actor, idempotency::Problem> sender,
                                     http::Request request, Handler handler);

private:
    class Driver;

    std::string conninfo_;
    protocol::Service service_;
    std::vector<Connection> idle_;
};

/// Does what the exchange of one request says. It has no rules of its own.
class Database::Driver {
public:
    Driver(Database& database, protocol::Exchange& exchange, const http::Request& request, const Handler& handler)
        : database_(database), exchange_(exchange), request_(request), handler_(handler) {}

    awaitable<http::Response> run(protocol::Next next) {
        while (!std::holds_alternative<protocol::Respond>(next)) {
            try {
                next = co_await std::visit([this](const auto& order) { return perform(order); }, next);
            } catch (...) {
                next = exchange_.failed(std::current_exception());
            }
        }
        co_await give_back();
        exchange_.finish(context_);
        co_return std::get<protocol::Respond>(std::move(next)).response;
    }

private:
    awaitable<protocol::Next> perform(const protocol::Wait& wait) {
        const auto timer = std::make_shared<asio::steady_timer>(co_await asio::this_coro::executor, wait.until);
        // The turn can come at once. With post, the timer is waiting by then.
        exchange_.on_turn([timer] { asio::post(timer->get_executor(), [timer] { timer->cancel(); }); });
        boost::system::error_code cancelled;
        co_await timer->async_wait(asio::redirect_error(asio::use_awaitable, cancelled));
        co_return exchange_.done();
    }

    awaitable<protocol::Next> perform(const protocol::Begin& begin) {
        co_await give_back();
        asio::steady_timer pause(co_await asio::this_coro::executor, begin.pause);
        co_await pause.async_wait(asio::use_awaitable);
        co_await borrow();
        co_await connection_->run("BEGIN");
        co_return exchange_.done();
    }

    awaitable<protocol::Next> perform(const protocol::Command& command) {
        co_await connection_->run(command.sql, command.values);
        co_return exchange_.done();
    }

    awaitable<protocol::Next> perform(const protocol::Query& query) {
        Values row = co_await connection_->run(query.sql, query.values);
        co_return exchange_.done(std::move(row));
    }

    awaitable<protocol::Next> perform(const protocol::Handle&) {
        context_.emplace(exchange_.context());
        Transaction transaction(*connection_);
        http::Response response = co_await handler_(transaction, request_, *context_);
        co_return exchange_.handled(std::move(response), *context_, transaction.seen());
    }

    awaitable<protocol::Next> perform(const protocol::Commit&) {
        co_await connection_->commit();
        co_return exchange_.done();
    }

    awaitable<protocol::Next> perform(const protocol::Respond& respond) { co_return respond; }

    awaitable<void> borrow() {
        if (database_.idle_.empty()) {
            Connection connection;
            co_await connection.open(database_.conninfo_);
            connection_ = std::move(connection);
        } else {
            connection_ = std::move(database_.idle_.back());
            database_.idle_.pop_back();
        }
    }

    /// Rolls back what is open. If that fails, the connection is closed, which rolls back too.
    awaitable<void> give_back() {
        std::optional<Connection> connection = std::exchange(connection_, std::nullopt);
        if (!connection) {
            co_return;
        }
        try {
            if (connection->status() != PQTRANS_IDLE) {
                co_await connection->run("ROLLBACK");
            }
            database_.idle_.push_back(*std::move(connection));
        } catch (const std::exception&) {
            database_.idle_.clear();  // after a restart of the server, each of them would cost an attempt
        }
    }

    Database& database_;
    protocol::Exchange& exchange_;
    const http::Request& request_;
    const Handler& handler_;
    std::optional<Connection> connection_;
    std::optional<idempotency::BasicContext> context_;  ///< of the last run of the handler
};

inline awaitable<http::Response> Database::handle(idempotency::Operation operation,
                                                  std::variant<idempotency::Actor, idempotency::Problem> sender,
                                                  http::Request request, Handler handler) {
    protocol::Exchange exchange(service_, operation, request);
    protocol::Next first;
    if (operation.in_steps || !operation.statement.empty()) {
        first =
            exchange.failed(std::make_exception_ptr(ProgramError("this driver has no steps, and needs a handler.")));
    } else {
        first = exchange.start(sender);
    }
    Driver driver(*this, exchange, request, handler);
    co_return co_await driver.run(std::move(first));
}

}  // namespace example
