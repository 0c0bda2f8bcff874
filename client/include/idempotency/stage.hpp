// The HTTP stage: runs the handler of a keyed operation once, and sends its response to every retry.
// Called by an adapter for each request.
#pragma once

#include <any>
#include <chrono>
#include <cstddef>
#include <functional>
#include <initializer_list>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "core/uuid.hpp"
#include "idempotency/http.hpp"
#include "idempotency/observer.hpp"
#include "idempotency/pool.hpp"
#include "idempotency/problem.hpp"
#include "idempotency/transaction.hpp"

namespace idempotency {

/// An operation of your API.
struct Operation {
    std::string action;        ///< its name, stored with the key, e.g. "orders.create"
    bool keyed = false;        ///< whether it acts on the header Idempotency-Key
    bool key_required = true;  ///< whether a keyed operation refuses a request without the header
    std::size_t body_limit = std::size_t{1024} * 1024;  ///< bytes; a larger body gets a 413
    /// The header Location of its 201 responses, e.g. "/api/v1/orders/{resource_id}". Empty: none.
    std::string location = {};
    /// The operation as one SQL statement. No handler runs, and a new request needs one round trip to the database. See run_statement.
    std::string statement = {};
    /// Whether a redirect (301 to 303) is a success: the effect commits, and a retry is redirected too. Else it is rolled back.
    bool redirects = false;
    /// Whether the handler runs in steps, for slow calls to other services: see Context::step. Each request needs a key and a principal.
    bool in_steps = false;
};

/// An operation and where it is found. idempotency-openapi writes these from the description of your API.
struct Route {
    std::string method;  ///< upper case
    std::string path;    ///< e.g. "/api/v1/orders/{id}"
    Operation operation;
};

/// The sender of a request: Actor{user.uuid}, or Actor{Uuid::of("user", 4711)} if your ids are not UUIDs.
struct Actor {
    /// The owner of the keys: an id in the table principals. Nothing for an anonymous request, on which the header has no effect.
    std::optional<Uuid> principal_id;
    std::any data = {};  ///< more about the user for your handlers, such as the session or the roles
};

/// A handler gets this, and can use it while it runs.
class Context {
public:
    /// The code of a step. It returns JSON, or an empty string.
    using Step = std::function<std::string(Transaction&)>;
    /// The transaction of the request or, for a handler in steps, the function that runs a step with its key.
    using Work = std::variant<std::reference_wrapper<Transaction>, std::function<std::string(Uuid, const Step&)>>;

    Context(Work work, const Operation& operation, const Actor& actor, const std::string& correlation_id,
            const std::optional<std::string>& key, int attempt, const Uuid& request_id = new_request_id())
        : work_(std::move(work)),
          operation_(operation),
          actor_(actor),
          correlation_id_(correlation_id),
          key_(key),
          attempt_(attempt),
          request_id_(request_id) {}

    /// The transaction of the request. It commits together with a success, and is rolled back after an error.
    /// @throws std::logic_error in a handler in steps
    [[nodiscard]] Transaction& transaction() const;

    /// Runs a step of a handler in steps, in a transaction of its own. The handler holds no connection between its steps. A step that is done
    /// stays, also if the handler fails later. Every retry of the request gets its result, and does not run it again:
    ///     context.step("reserve", [&](Transaction& transaction) { return reserve_payment(transaction, request.body); });
    /// @param name another one for each step of the handler. The name of a step that is done ends the request with a 500.
    /// @return the JSON as PostgreSQL writes it
    /// @throws Error of the database, or the exception of the step. If the server was busy, or the key belongs to another request, the client
    /// gets that response and no further step runs, even if the handler catches the exception.
    std::string step(std::string_view name, const Step& run) const;  // NOLINT(modernize-use-nodiscard): can be empty

    [[nodiscard]] const Operation& operation() const noexcept { return operation_; }
    [[nodiscard]] const Actor& actor() const noexcept { return actor_; }
    /// The header Correlation-Id of the request, or a new id.
    [[nodiscard]] const std::string& correlation_id() const noexcept { return correlation_id_; }
    /// 1, and one more each time that the database asks for a new attempt.
    [[nodiscard]] int attempt() const noexcept { return attempt_; }

    /// A key for a call to another service, such as key("charge") for a payment provider. It is the same in every attempt and every retry of
    /// this request: in SQL, idempotency_key(principal_id::text, key::text, 'charge'). Without an Idempotency-Key, a retry by the client has
    /// another one.
    [[nodiscard]] Uuid key(std::string_view purpose) const;

    /// An error response: return context.problem(404, "not_found", "There is no such order.");
    [[nodiscard]] http::Response problem(int status, std::string code, std::string detail) const {
        return Problem{status, std::move(code), std::move(detail)}.to_response(correlation_id_);
    }

    /// A 400 that says what is wrong with the request: return context.invalid("#/amount", "Must be above 0.");
    /// @param pointer a member of the body as a JSON Pointer, or "#header/NAME"
    [[nodiscard]] http::Response invalid(std::string pointer, std::string detail) const {
        return Problem{400,
                       "validation_failed",
                       "The request is not valid.",
                       {{std::move(pointer), "invalid_value", std::move(detail)}}}
            .to_response(correlation_id_);
    }

    /// This response has a secret that is shown only once. Its body and headers do not reach the database. After a success, a retry gets a 409
    /// that says so. After an error, the key stays free.
    void mark_one_time_secret() noexcept { one_time_secret_ = true; }
    [[nodiscard]] bool has_one_time_secret() const noexcept { return one_time_secret_; }

    /// Calls a function after the commit, for jobs and mails. The connection is back in its pool by then. Inside of a step, it is the commit of
    /// that step. The function is not called for work that was rolled back, and never twice. It can add another one. An exception is logged.
    void on_commit(std::function<void()> call) { calls_.push_back(std::move(call)); }
    [[nodiscard]] const std::vector<std::function<void()>>& calls() const noexcept { return calls_; }

private:
    friend class Stage;  // runs and removes the hooks

    [[nodiscard]] static Uuid new_request_id();

    Work work_;
    const Operation& operation_;
    const Actor& actor_;
    const std::string& correlation_id_;
    const std::optional<std::string>& key_;
    int attempt_;
    Uuid request_id_;  ///< takes the place of a missing key
    bool one_time_secret_ = false;
    std::vector<std::function<void()>> calls_;
};

/// The code of an operation. It may run again if the database asks for a new attempt, so it must have no effect outside of the transaction,
/// except with context.key(). An exception becomes a 500.
using Handler = std::function<http::Response(const http::Request&, Context&)>;

/// Finds out who sends a request, or refuses it (401, 403).
using Authenticate = std::function<std::variant<Actor, Problem>(const http::Request&)>;

struct StageOptions {
    int tx_retry_max = 3;          ///< new attempts after the database rolled the first one back
    Observer* observer = nullptr;  ///< must outlive the stage; by default failures go to standard error
    /// Queues statements for the beginning of each transaction, before the key is claimed: the user for row-level security, or the isolation
    /// level. They travel with the first statement.
    std::function<void(Transaction&, const Actor&)> at_begin = {};
    /// How long a request can take in the database: waits for a connection and for locks, statements, and new attempts. 0: no limit.
    /// A handler in steps has this time for each step.
    std::chrono::milliseconds deadline{0};
    /// Whether failures are logged with the messages of the server and of exceptions, which can contain values of the request.
    bool log_messages = false;
};

/// Runs operations. One stage serves a whole application, from any number of threads.
class Stage {
public:
    /// @param source must outlive the stage
    explicit Stage(ConnectionSource& source, StageOptions options = {});

    /// Responds to one request. Every exception becomes a response.
    [[nodiscard]] http::Response handle(const Operation& operation, const Authenticate& authenticate,
                                        const http::Request& request, const Handler& handler = {}) const;

    /// Responds to a request that belongs to no operation, such as 404 or 405.
    [[nodiscard]] http::Response refuse(const http::Request& request, const Problem& problem) const;

private:
    class Exchange;
    struct Warnings;

    ConnectionSource& source_;
    StageOptions options_;
    std::shared_ptr<Warnings> warnings_;
};

}  // namespace idempotency
