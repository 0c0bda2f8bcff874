// Gives each write a key, sends it again, and notes the verdict.
#include "trials.hpp"

#include <algorithm>
#include <chrono>
#include <future>
#include <random>

#include "idempotency/core/uuid.hpp"

namespace verify {
namespace {

/// A UUID of version 7, which each key_format accepts (RFC 9562 section 5.7).
std::string new_key() {
    using namespace std::chrono;
    const auto now = duration_cast<milliseconds>(system_clock::now().time_since_epoch()).count();
    std::random_device random;
    idempotency::Uuid key;
    for (std::size_t index = 0; index < key.bytes.size(); ++index) {
        key.bytes[index] =
            index < 6 ? static_cast<std::uint8_t>(now >> (40 - 8 * index)) : static_cast<std::uint8_t>(random());
    }
    key.bytes[6] = static_cast<std::uint8_t>(0x70 | (key.bytes[6] & 0x0F));
    key.bytes[8] = static_cast<std::uint8_t>(0x80 | (key.bytes[8] & 0x3F));
    return key.to_string();
}

}  // namespace

Trials::Trials(const Application& application, Watch& watch, Report& report, TrialOptions options)
    : application_(application), watch_(watch), report_(report), options_(std::move(options)) {}

Response Trials::run(Request request) {
    const std::string route = route_of(request);
    const std::scoped_lock lock(turn_);
    if (std::ranges::count(options_.ignored_routes, route) > 0) {
        return application_.send(request);
    }
    // A header would hide it if the application does not read the field.
    const bool supplies_key = request.count(options_.header) == 0 && !has_key_field(request);
    if (supplies_key) {
        request.set(options_.header, new_key());
    }
    request.erase(http::field::accept_encoding);  // the same body can have different compressed bytes
    try {
        Observation seen = observe(request);
        seen.form_key = form_key_of(request, seen.original(), supplies_key);
        report_.add(route, judge(seen, options_.ignored_headers), seen.original().result_int());
        report_.warn(route, cautions_about(seen));
        report_.note_reception(route, reception_of(seen, options_.expected_statuses));
        return seen.original();
    } catch (const std::exception& error) {
        report_.add(route, {Verdict::not_checked, {error.what()}}, std::nullopt);
        throw;
    }
}

Observation Trials::observe(const Request& request) {
    watch_.reset();
    std::vector<std::future<Response>> copies;
    copies.reserve(static_cast<std::size_t>(options_.copies));
    for (int number = 0; number < options_.copies; ++number) {
        copies.push_back(std::async(std::launch::async, [&] { return application_.send(request); }));
    }
    Observation observation;
    for (std::future<Response>& copy : copies) {
        observation.responses.push_back(copy.get());
    }
    observation.before_retry = watch_.take();
    observation.responses.push_back(application_.send(request));
    observation.during_retry = watch_.take();
    return observation;
}

}  // namespace verify
