// Implements protocol::Service: checks its options, caches where our SQL functions are, and passes events and warnings
// to the observer.
#include "service.hpp"

#include <cstdio>
#include <cstdlib>

#include "base/program_error.hpp"
#include "http/response_checks.hpp"

namespace idempotency::protocol {
namespace {

/// Calls the observer and catches its exceptions. They must not change the response, because the handler's work may
/// have committed already.
template <typename Tell>
void tell(Observer* observer, Tell what) noexcept {
    // Never destroyed, since requests can run during exit().
    // NOLINTNEXTLINE(cppcoreguidelines-owning-memory, bugprone-unhandled-exception-at-new)
    static Observer& standard_error = *new Observer();
    try {
        what(observer != nullptr ? *observer : standard_error);
    } catch (...) {
        std::fputs("idempotency: the observer threw an exception\n", stderr);
    }
}

Options completed(Options options, std::string_view header, std::string_view key_format) {
    options.header = header;
    options.key_format = key_format;
    options.secret = {};  // it would dangle, and State::secrets has all that we need
    options.transaction_without_key &= !options.existing_handlers;
    return options;
}

/// Handlers that were written without keys can return anything, such as a token, so their responses are always sealed.
/// Other services store plain rows, unless their options ask for more.
sealing::Secrets secrets_of(const Options& options) {
    const bool always_seals = options.existing_handlers || options.atomic == false;
    if (!always_seals && options.secret.empty()) {
        return {};
    }
    sealing::Secrets secrets = sealing::secrets_in(options.secret, /*allows_plain=*/!always_seals);
    if (secrets.all.empty() && always_seals) {
        // NOLINTNEXTLINE(concurrency-mt-unsafe): unsafe only while the application changes its environment
        const char* const variable = std::getenv("IDEMPOTENCY_SECRET");
        secrets = sealing::secrets_in(variable != nullptr ? variable : "");
    }
    if (secrets.all.empty()) {
        throw ProgramError("there is no secret to encrypt the stored responses. " +
                           std::string(sealing::how_to_set_secret));
    }
    return secrets;
}

}  // namespace

Service::Service(Options options) : Service(options, nullptr) {}

Service::Service(Options options, WallClock clock) : state_(std::make_shared<State>(options, std::move(clock))) {
    if (!is_header_name(header())) {
        throw ProgramError(R"(the option header has to be the name of a header, such as "X-Request-Key")");
    }
    const std::string_view format = options.key_format;
    if (!format.empty() && format != "uuidv7" && format != "uuid" && format != "text") {
        throw ProgramError(R"(the option key_format has to be "uuidv7", "uuid" or "text")");
    }
}

const std::string& Service::header() const noexcept { return state_->header; }

std::chrono::milliseconds Service::wait_limit() const {
    const std::shared_ptr<const store::Installation> installation = state_->installation();
    return installation ? installation->wait_limit : store::Installation().wait_limit;
}

bool Service::is_atomic(const Operation& operation) const noexcept { return state_->is_atomic(operation); }

Service::State::State(const Options& given, WallClock given_clock)
    : header(given.header),
      key_format(given.key_format),
      options(completed(given, header, key_format)),
      secrets(secrets_of(given)),
      clock(std::move(given_clock)) {}

bool Service::State::is_atomic(const Operation& operation) const noexcept {
    return operation.atomic.value_or(options.atomic.value_or(!options.existing_handlers) || operation.in_steps);
}

std::shared_ptr<const store::Installation> Service::State::installation() {
    const std::scoped_lock lock(mutex_);
    return installation_;
}

void Service::State::remember(std::shared_ptr<const store::Installation> found) {
    const std::scoped_lock lock(mutex_);
    installation_ = std::move(found);
}

void Service::State::report(const Event& event) const noexcept {
    tell(options.observer, [&](Observer& observer) { observer.observe(event); });
}

void Service::State::warn(const std::string& action, std::string_view text, std::string_view subject) {
    {
        const std::scoped_lock lock(mutex_);
        if (!warnings_.emplace(action, subject.empty() ? text : subject).second) {
            return;
        }
    }
    warn_each_time(action, text);
}

void Service::State::warn_each_time(std::string_view action, std::string_view text) const noexcept {
    tell(options.observer, [&](Observer& observer) { observer.warn(action, text); });
}

}  // namespace idempotency::protocol
