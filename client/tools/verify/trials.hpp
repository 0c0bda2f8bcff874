// Gives each write a key, sends it again, and notes the verdict.
#pragma once

#include <mutex>
#include <string>
#include <vector>

#include "application.hpp"
#include "report.hpp"
#include "watch.hpp"

namespace verify {

struct TrialOptions {
    std::string header = "Idempotency-Key";
    int copies = 1;  ///< that are sent at the same time, before the retry
    std::vector<std::string> ignored_headers;
    std::vector<std::string> ignored_routes;  ///< as the report names them
    std::vector<unsigned> expected_statuses;  ///< that the tests provoke on purpose
};

class Trials {
public:
    Trials(const Application& application, Watch& watch, Report& report, TrialOptions options);

    /// Returns the response that the client would have got alone. Writes take turns, so that each change has one cause.
    /// @throws std::runtime_error if the application or the database fails. The report then has that too.
    [[nodiscard]] Response run(Request request);

private:
    [[nodiscard]] Observation observe(const Request& request);

    const Application& application_;
    Watch& watch_;
    Report& report_;
    TrialOptions options_;
    std::mutex turn_;
};

}  // namespace verify
