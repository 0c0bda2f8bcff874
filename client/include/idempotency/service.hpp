// The parts of the protocol without I/O that do not depend on the guarantee of an operation: the service, and a statement.
#pragma once

#include <chrono>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "idempotency/http.hpp"
#include "idempotency/observer.hpp"
#include "idempotency/operation.hpp"

namespace idempotency::protocol {

using Clock = std::chrono::steady_clock;

/// The parameters of a statement, or the columns of a row. Nothing is NULL.
using Values = std::vector<std::optional<std::string>>;

/// Run a statement whose result does not matter. It can wait, and travel with the next one.
struct Command {
    std::string sql;
    Values values = {};
};

/// Run a statement, and pass its first row to done(). That is empty if there is none.
struct Query {
    std::string sql;
    Values values = {};
    bool ends_with_bytes = false;  ///< send the last value in PostgreSQL's binary format. Only with Options::is_binary.
    bool commits = false;          ///< commit too, in the same round trip if you can
    /// If not empty, the SQL of a Command that comes next if a handler runs, and that does no harm otherwise. You can ignore this.
    /// To save a round trip, send it behind the query, and skip that Command.
    std::string next_command = {};
};

/// End the transaction that is open, return its connection, call finish(), and send this.
struct Respond {
    http::Response response;
};

struct Options {
    int tx_retry_max = 3;                   ///< new attempts after the database rolled the first one back
    Observer* observer = nullptr;           ///< must outlive the service; by default failures go to standard error
    std::chrono::milliseconds deadline{0};  ///< see Exchange::deadline. 0: no limit.
    bool log_messages = false;              ///< whether the log gets messages, which can contain values of the request
    bool create_principals = true;          ///< whether an unknown principal is added. Else its request gets a 401.
    bool is_binary =
        false;  ///< the driver asks for the rows of a Query in PostgreSQL's binary format, which is quicker
    /// For each operation that is not in steps and has no Operation::atomic. With false, handlers keep their own commits.
    bool atomic = true;
};

/// The requests of one service share this: the options, the schema of the functions, and which requests run now. Threads can share it,
/// and so do its copies.
class Service {
public:
    explicit Service(Options options = {});

    /// Whether the operation needs a protocol::Exchange, for one transaction. Else it needs an own_commits::Exchange.
    [[nodiscard]] bool is_atomic(const Operation& operation) const noexcept;

private:
    friend struct Call;
    struct State;

    std::shared_ptr<State> state_;
};

}  // namespace idempotency::protocol
