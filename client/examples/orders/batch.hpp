// POST /api/v1/batch, through which an offline client sends its outbox.
#pragma once

#include <vector>

#include "routes.hpp"

namespace orders {

/// Runs each item as a request of its own, so a client can retry it alone or in any other batch.
idempotency::http::Response handle_batch(const idempotency::Stage& stage, const std::vector<Route>& routes,
                                         const idempotency::http::Request& request, idempotency::Context& context);

}  // namespace orders
