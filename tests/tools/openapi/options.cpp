// Checks the constants that idempotency-openapi writes for options.yaml.
#include "options.hpp"

#include <cassert>

using Statuses = std::vector<int>;
using Texts = std::vector<std::string>;

int main() {
    const idempotency::Operation& all = api::all.operation;
    assert(api::all.path == "/api/v1/all");
    assert(all.keyed && all.key_required);
    assert(all.body_limit == 5'000'000'000);
    assert(all.location == "/elsewhere/{resource_id}");
    assert(all.statement == "SELECT '\"\\n', '?\?/', '\u00e9\001a'\n\t-- ?\?\?)");
    assert(!all.redirects && all.in_steps && all.allows_query && all.binary && all.atomic == false);
    assert(all.ttl == std::chrono::days(30));
    assert(all.ignored_fields == Texts({"/sent_at", "/items/*/a~1b"}));
    assert(all.replay_cookies == Texts({"cart", "theme"}));
    assert(all.temporary_statuses == Statuses({409}));
    assert(all.final_statuses == Statuses({402, 423}));

    const idempotency::Operation& inherits = api::inherits.operation;
    assert(inherits.ttl == std::chrono::hours(1) && inherits.body_limit == 100);
    assert(!inherits.redirects && inherits.final_statuses == Statuses({402}));

    const idempotency::Operation& overrides = api::overrides.operation;
    assert(overrides.ttl.count() == 0 && overrides.body_limit == 200);
    assert(overrides.redirects && overrides.final_statuses.empty());

    assert(api::upload.operation.location == "/api/v1/photos/{resource_id}");
    const std::string header = api::key_header;
    assert(header == "X-Request-Key");
}
