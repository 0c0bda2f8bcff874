// Counts the requests that the application has turned away.
#include "reception.hpp"

#include <algorithm>

namespace verify {

Reception reception_of(const Observation& seen, const std::vector<unsigned>& expected_statuses) {
    const unsigned status = seen.original().result_int();
    // A 5xx is a fault of its own, with another remedy.
    if (!seen.written().empty() || status >= 500) {
        return Reception::served;
    }
    if (std::ranges::count(expected_statuses, status) > 0) {
        return Reception::expected;
    }
    if (status == 401 || status == 403 || status == 429) {
        return Reception::denied;
    }
    return status >= 300 || has_graphql_errors(seen.original()) ? Reception::rejected : Reception::served;
}

void Receptions::add(const std::string& route, Reception reception) {
    ++total_;
    Route& counts = routes_[route];
    switch (reception) {
        case Reception::served:
            counts.has_served = true;
            break;
        case Reception::denied:
            ++counts.denied;
            break;
        case Reception::rejected:
            ++counts.rejected;
            break;
        case Reception::expected:
            break;
    }
}

int Receptions::turned_away() const {
    int requests = 0;
    for (const auto& [route, counts] : routes_) {
        requests += counts.denied + (counts.has_served ? 0 : counts.rejected);
    }
    return requests;
}

}  // namespace verify
