// The verdicts per route, as text and as JSON.
#pragma once

#include <iosfwd>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <utility>

#include "cautions.hpp"
#include "reception.hpp"
#include "verdict.hpp"

namespace verify {

/// The method, the path and any mutation of GraphQL. It has no query, and * for each part that may be an id or a token.
[[nodiscard]] std::string route_of(const Request& request);

class Report {
public:
    /// @param status of the first response, if there was one
    void add(const std::string& route, const Finding& finding, std::optional<unsigned> status);
    void warn(const std::string& route, const Cautions& cautions);
    void note_reception(const std::string& route, Reception reception) { receptions_.add(route, reception); }

    /// Whether a write was protected, none had a fault, and the application has not turned most requests away.
    [[nodiscard]] bool has_passed() const;

    void write_text(std::ostream& out, const Gaps& gaps) const;
    void write_json(std::ostream& out, const Gaps& gaps) const;

private:
    struct Line {
        int writes = 0;
        std::set<std::string> details;
        std::set<unsigned> statuses;
    };

    [[nodiscard]] int count(Verdict verdict) const;
    [[nodiscard]] int faults() const;
    [[nodiscard]] std::string doubt() const;
    void write_verdicts(std::ostream& out) const;
    void write_warnings(std::ostream& out) const;

    std::map<std::pair<Verdict, std::string>, Line> lines_;
    std::map<std::pair<Caution, std::string>, Line> warnings_;
    Receptions receptions_;
};

}  // namespace verify
