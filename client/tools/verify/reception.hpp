// Counts the requests that the application has turned away. They write nothing, so they check nothing.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "observation.hpp"

namespace verify {

enum class Reception {
    served,    ///< it has written, or was a success
    expected,  ///< the user has said that the tests provoke its status
    denied,    ///< because of who has sent it, or how often
    rejected,  ///< with another error or a redirect, such as one to the login
};

[[nodiscard]] Reception reception_of(const Observation& seen, const std::vector<unsigned>& expected_statuses);

class Receptions {
public:
    void add(const std::string& route, Reception reception);

    /// The denied requests, and the rejected ones of routes that have served none. Tests send bad requests on purpose,
    /// but then they send a good one too.
    [[nodiscard]] int turned_away() const;

    [[nodiscard]] int total() const noexcept { return total_; }
    [[nodiscard]] bool are_mostly_turned_away() const { return 2 * turned_away() > total_; }

private:
    struct Route {
        bool has_served = false;
        int denied = 0;
        int rejected = 0;
    };

    std::map<std::string, Route> routes_;
    int total_ = 0;
};

}  // namespace verify
