// The statements that claim and close a key, with their arguments.
#pragma once

#include <chrono>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "fingerprint/fingerprint.hpp"
#include "idempotency/operation.hpp"
#include "idempotency/service.hpp"
#include "installation.hpp"

namespace idempotency::store {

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
    bool is_final = false;    ///< store the error as if its status were in Operation::final_statuses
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

/// The headers of a response as a JSON object, with an array of values for each name. It has no credentials.
[[nodiscard]] std::string headers_of(const http::Response& response);
/// Returns the member "id" of a JSON body, if it is a UUID. A body with a one-time secret is not sent to PostgreSQL, so
/// we read the id of the resource here.
[[nodiscard]] std::optional<Uuid> id_in(const std::string& body);

}  // namespace idempotency::store
