// The SQL of a keyed request: its statements with their arguments, and what their rows mean.
#pragma once

#include <array>
#include <chrono>
#include <map>
#include <optional>
#include <string>
#include <string_view>

#include "fingerprint/fingerprint.hpp"
#include "idempotency/operation.hpp"
#include "idempotency/service.hpp"
#include "installation.hpp"

namespace idempotency::store {

/// The row of idempotency_open and idempotency_close.
struct Result {
    std::string next;
    std::optional<int> status;
    std::optional<std::string> headers;  ///< JSON
    std::optional<std::string> body;
    std::optional<std::string> claim;  ///< JSON
    /// After idempotency_open: PostgreSQL ends the session if the transaction is idle for this long. 0: no limit.
    std::chrono::milliseconds idle_limit{0};
};

/// What a keyed request tells idempotency_open. It refers to the request, so use it at once.
struct Opening {
    const Operation& operation;
    const protocol::Options& options;
    const Actor& actor;
    std::string_view key;
    const Fingerprints& fingerprints;
    std::string_view correlation_id;
    bool is_sealed = false;                                        ///< whether we can unseal a response
    std::optional<std::string_view> step = {};                     ///< the name of a step
    std::optional<std::chrono::system_clock::time_point> at = {};  ///< the time of the application's clock
    std::optional<Uuid> attempt = {};                              ///< the id of an attempt with own commits
    bool marks_first = false;                                      ///< mark the key together with that attempt's claim
};

/// @param previous the claim of an attempt whose COMMIT had no reply
[[nodiscard]] protocol::Query open(const Installation& installation, const Opening& opening,
                                   const std::optional<std::string>& previous);
[[nodiscard]] protocol::Command set_savepoint();
[[nodiscard]] protocol::Command undo();

/// The statements that mark a claimed key, for a handler with own commits. own_commits::MarkSql describes them.
struct Marks {
    std::string first;
    std::string commit;
    std::string commit_with_effect;
    std::string recover;
    /// Marks the key even without a write. It passes the claim as query parameters, whereas the texts above have the
    /// claim pasted in.
    protocol::Query always;
    std::chrono::seconds takeover_time;  ///< after this time, a retry can take a key without a mark
};

[[nodiscard]] Marks marks_of(const Installation& installation, const std::string& claim);

/// Returns a text for the log with the principal and the key of a claim, as an operator passes them to
/// idempotency_resolve. The text never contains a guest's id, which is a secret.
[[nodiscard]] std::string name_of_key(const std::string& claim);

/// Whether the claim says that an earlier attempt has finished steps of its request.
[[nodiscard]] bool has_steps(const std::string& claim);

/// The key of the step that has this claim.
[[nodiscard]] std::optional<Uuid> key_of_step(const std::string& claim);

/// Whether Operation::replay_cookies lists the cookie in this value of Set-Cookie.
[[nodiscard]] bool is_replayed(const Operation& operation, std::string_view cookie);

/// The name of the first cookie that the response sets, and that its replay does not.
[[nodiscard]] std::optional<std::string> dropped_cookie(const Operation& operation, const http::Response& response);

/// How an attempt has ended. close() puts these facts into the JSON argument of idempotency_close, beside the
/// response's status and headers.
struct Ending {
    const Operation& operation;
    const std::vector<std::string>& sqlstates;
    bool is_undone = false;
    bool is_secret = false;
    bool has_effect = false;
    bool is_incomplete = false;  ///< only with own commits
    bool frees_key = false;      ///< free the key as if the status were in Operation::temporary_statuses
    /// Whether we saw that the key's mark was committed. If idempotency_close then finds no mark, PostgreSQL has lost
    /// the marked write.
    bool has_mark = false;
    std::optional<Uuid> resource_id = {};  ///< if idempotency_close cannot read the body, or an outer step's key
    std::size_t unsealed_size = 0;         ///< of a body that is sealed
    /// The steps that the attempt has finished or skipped. It matters only for an error.
    std::optional<std::vector<std::string>> steps = {};
    bool is_resumed = false;  ///< whether an earlier attempt had finished steps when the handler began
};

/// Whether the application has listed this status in Operation::temporary_statuses. The statuses that are temporary for
/// every operation, such as 429, do not count here.
[[nodiscard]] bool is_temporary(const Operation& operation, int status);

/// Whether the status is a final error, for every operation or by Operation::final_statuses.
[[nodiscard]] bool is_final_error_of(const Operation& operation, int status);

[[nodiscard]] protocol::Query close(const Installation& installation, const std::string& claim, http::Response response,
                                    const Ending& ending);

/// These two queries claim the key, run Operation::statement and store its response in one round trip. They raise an
/// error unless the key is new and the response is an ordinary success, so a COMMIT can safely be sent with them.
[[nodiscard]] protocol::Command open_for_statement(const Installation& installation, const Opening& opening);
[[nodiscard]] protocol::Query close_with_statement(const Installation& installation, const Operation& operation,
                                                   const http::Request& request, const Uuid& principal_id);
/// The SQLSTATE that open_for_statement() raises if the key is not new.
inline constexpr std::string_view key_is_not_new = "22004";

[[nodiscard]] Result result_in(const Installation& installation, protocol::Values row);

/// Whether idempotency_open has refused the key because a different request has used it. We look at the problem's code,
/// because a setting can change its status.
[[nodiscard]] bool is_reuse(const Result& result);

/// Whether the reply is the 409 for a key whose row has another secret, or is not sealed as it should be.
[[nodiscard]] bool is_refused_for_secret(const Result& result);

/// The key's stored fingerprint, if idempotency_open has refused the request because another secret, or none, has made
/// that fingerprint.
[[nodiscard]] std::optional<std::string> fingerprint_of_other_secret(const Result& result);

/// Whether idempotency_open has returned the refusal request_in_progress, as it does when its wait for the key's lock
/// has timed out. It is false if Result::next is "wait", which tells the library to pause and call again.
[[nodiscard]] bool has_waited_in_vain(const Result& result);

/// The age of the attempt that idempotency_open tells us to wait for.
[[nodiscard]] std::chrono::milliseconds age_of_attempt(const Result& result);

/// The age in a request_in_progress that allows us to wait, although the attempt is older than the wait limit.
[[nodiscard]] std::optional<std::chrono::milliseconds> age_of_slow_attempt(const Result& result);

/// Replaces the response's body with the stored body, which jsonb may have respaced. Removes Content-Length, which may
/// no longer be right.
void replace_body(http::Response& response, std::string stored);

/// Copies the headers of a Result into `response`, replacing those with the same name. If the Result has a body, that
/// body replaces the response's.
void apply(Result result, http::Response& response);

[[nodiscard]] http::Response response_in(Result result);

/// A query with one text parameter and one text result. Any database library can run such a query, so AtMostOnce uses
/// this form for the application's RunStatement.
struct TextQuery {
    std::string sql;
    std::string parameter;
};

/// Rewrites a query so that all its parameters travel in one text, and all its columns come back in one text.
/// @param query must not use the binary format, and must cast each parameter, as in $1::jsonb
[[nodiscard]] TextQuery as_text(const protocol::Query& query);
/// Decodes the result of a TextQuery. Returns the row that the original query, before as_text(), would have returned.
/// @throws ProgramError if the text is not the result of a TextQuery
[[nodiscard]] protocol::Values row_in(const std::string& result);

// The helpers below also serve keyed_request.cpp, which wraps idempotency_begin_request and idempotency_end_request.

/// Splits a composite value of five columns, in PostgreSQL's binary format, into those columns.
[[nodiscard]] std::array<std::optional<std::string_view>, 5> columns_of(std::string_view record);
[[nodiscard]] int integer_in(std::string_view bytes);
/// The headers of a response as a JSON object, with an array of values for each name. It has no credentials.
[[nodiscard]] std::string headers_of(const http::Response& response);
/// Returns the member "id" of a JSON body, if it is a UUID. A body with a one-time secret is not sent to PostgreSQL, so
/// we read the id of the resource here.
[[nodiscard]] std::optional<Uuid> id_in(const std::string& body);

using Headers = std::multimap<std::string, std::string>;
/// Parses the headers that PostgreSQL has returned, a JSON object with a value or an array of values for each name.
/// @return a reference that is valid until the next call in this thread
[[nodiscard]] const Headers& headers_in(std::string_view text);

}  // namespace idempotency::store
