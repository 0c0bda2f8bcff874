// The verdicts per route, as text and as JSON.
#pragma once

#include <iosfwd>
#include <map>
#include <set>
#include <string>
#include <utility>

#include "verdict.hpp"

namespace verify {

/// The method, the path and any mutation of GraphQL. It has no query, and * for each part that may be an id or a token.
[[nodiscard]] std::string route_of(const Request& request);

class Report {
public:
    void add(const std::string& route, const Finding& finding);

    /// Whether a write was protected, and none had a fault.
    [[nodiscard]] bool has_passed() const;

    void write_text(std::ostream& out, const Tables& unwatched) const;
    void write_json(std::ostream& out, const Tables& unwatched) const;

private:
    struct Line {
        int writes = 0;
        std::set<std::string> details;
    };

    [[nodiscard]] int count(Verdict verdict) const;
    [[nodiscard]] int faults() const;

    std::map<std::pair<Verdict, std::string>, Line> lines_;
};

}  // namespace verify
