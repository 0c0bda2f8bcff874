// Finds the requests with a key, and starts a driver for each. It needs the declarations of drogon.hpp.
#pragma once

#include <exception>
#include <limits>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <variant>

#include "../require_function.hpp"
#include "driver.hpp"
#include "idempotency/detail/sql_effect.hpp"
#include "own_commits_driver.hpp"

namespace idempotency::on_drogon {

/// Runs before each handler, and once more when the handler of a keyed request is to run.
class Advice {
public:
    Advice(DrogonSender sender, DrogonOptions options)
        : sender_(std::move(sender)), options_(std::move(options)), service_(for_our_drivers(options_.service)) {}

    void operator()(const drogon::HttpRequestPtr& request, drogon::AdviceCallback&& send,
                    const drogon::AdviceChainCallback& pass) const {
        if (const auto attribute = Attribute::of(*request)) {
            attribute->has_passed_filters = true;
            return pass();
        }
        std::optional<Keyed> keyed;
        try {
            keyed = inspect(request);
        } catch (const std::exception& error) {
            return drogon::app().getExceptionHandler()(error, request, std::move(send));
        } catch (...) {
            const ProgramError error("a function for protect() has thrown something that is not a std::exception");
            return drogon::app().getExceptionHandler()(error, request, std::move(send));
        }
        if (!keyed) {
            return pass();
        }
        if (service_.is_atomic(keyed->operation)) {
            start<protocol::Exchange, Driver>(*keyed, request, std::move(send), pass);
        } else {
            start<own_commits::Exchange, OwnCommitsDriver>(*keyed, request, std::move(send), pass, *spares_,
                                                           options_.service.deadline);
        }
    }

private:
    /// A request that has a key, or needs one.
    struct Keyed {
        Operation operation;
        std::variant<Actor, Problem> sender = {};
    };

    static protocol::Options for_our_drivers(protocol::Options options) {
        options.is_binary = false;
        options.commits_with_query = false;
        options.existing_handlers = true;
        return options;
    }

    [[nodiscard]] std::optional<Keyed> inspect(const drogon::HttpRequestPtr& request) const {
        const drogon::HttpMethod method = request->method();
        if (method == drogon::Get || method == drogon::Head || method == drogon::Options) {
            return std::nullopt;
        }
        Keyed keyed{operation_of(request)};
        if (!keyed.operation.keyed || !(keyed.operation.key_required || request->headers().contains(header_))) {
            return std::nullopt;
        }
        idempotency::detail::require_function(sender_, "the sender function of protect()");
        keyed.sender = sender_(request);
        return keyed;
    }

    [[nodiscard]] Operation operation_of(const drogon::HttpRequestPtr& request) const {
        Operation operation{.action = request->methodString() + (' ' + std::string(request->matchedPathPattern())),
                            .keyed = true,
                            .key_required = false,
                            // Drogon has its own limit.
                            .body_limit = std::numeric_limits<std::size_t>::max(),
                            .allows_query = true,
                            .binary = true};
        if (options_.describe) {
            options_.describe(request, operation);
        }
        operation.redirects = true;  // or the client would get a redirect for a write that was rolled back
        return operation;
    }

    template <typename Exchange, typename ItsDriver>
    void start(const Keyed& keyed, const drogon::HttpRequestPtr& request, drogon::AdviceCallback send,
               const drogon::AdviceChainCallback& pass, auto&&... for_driver) const {
        const auto exchange = std::make_shared<Exchange>(service_, Operation(keyed.operation), request_of(*request));
        orm::DbClientPtr pool;
        decltype(exchange->done()) next;
        try {
            pool = options_.client ? options_.client() : nullptr;
            require_support(keyed, *request, pool);
            next = exchange->start(keyed.sender);
        } catch (...) {
            next = exchange->failed(std::current_exception());
        }
        if (!has_principal(keyed.sender) && !std::holds_alternative<protocol::Respond>(next)) {
            return pass();  // the sender is anonymous
        }
        std::make_shared<ItsDriver>(exchange, pool, HeldRequest(request, std::move(send)), for_driver...)
            ->start(std::move(next));
    }

    static bool has_principal(const std::variant<Actor, Problem>& sender) {
        const auto* const actor = std::get_if<Actor>(&sender);
        return actor != nullptr && actor->principal_id;
    }

    static void require_support(const Keyed& keyed, const drogon::HttpRequest& request, const orm::DbClientPtr& pool) {
        if (keyed.operation.in_steps || !keyed.operation.statement.empty()) {
            throw ProgramError("the driver for Drogon has no steps, and no operations of one statement.");
        }
        if (!pool || pool->type() != orm::ClientType::PostgreSQL) {
            throw ProgramError("there is no DbClient for PostgreSQL. Set DrogonOptions::client.");
        }
        if (has_principal(keyed.sender) && has_streamed_body(request)) {
            throw ProgramError(
                "a body that the handler reads as a stream has no fingerprint. Remove the parameter RequestStreamPtr,"
                " or set Operation::keyed to false.");
        }
    }

    DrogonSender sender_;
    DrogonOptions options_;
    protocol::Service service_;
    std::string header_ = lower_case_of(service_.header());
    std::shared_ptr<SpareConnections> spares_ = std::make_shared<SpareConnections>();
};

}  // namespace idempotency::on_drogon
