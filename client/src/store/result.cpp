// Decodes a row of idempotency_open or idempotency_close, and the JSON in its columns.
#include "result.hpp"

#include <algorithm>
#include <format>
#include <nlohmann/json.hpp>
#include <utility>

#include "base/json_scanner.hpp"
#include "binary_row.hpp"
#include "http/header_text.hpp"
#include "idempotency/error.hpp"

namespace idempotency::store {
namespace {

using nlohmann::json;

Instruction instruction_named(std::string_view name) {
    using enum Instruction;
    using Named = std::pair<std::string_view, Instruction>;
    static constexpr Named instructions[] = {{"run", run},
                                             {"commit", commit},
                                             {"stored", stored},
                                             {"send", send},
                                             {"wait", wait},
                                             {"skip", skip},
                                             {"undo", undo},
                                             {"again", again},
                                             {"watch", watch},
                                             {"committed", committed},
                                             {"commit_and_again", commit_and_again}};
    const auto* const found = std::ranges::find(instructions, name, &Named::first);
    if (found == std::end(instructions)) {
        throw ProgramError("the driver has returned a row whose column next has an unknown value");
    }
    return found->second;
}

std::string bytes_of(std::string_view hex) {
    constexpr std::string_view hex_digits = "0123456789abcdef";
    std::string bytes;
    for (std::size_t at = 0; at + 1 < hex.size(); at += 2) {
        bytes += static_cast<char>(hex_digits.find(hex[at]) * 16 + hex_digits.find(hex[at + 1]));
    }
    return bytes;
}

/// Only the row of open() has this column. PostgreSQL shows the setting with a unit, as in 90s or 10min.
std::chrono::milliseconds idle_limit_in(const protocol::Values& row, std::size_t column) {
    using namespace std::chrono_literals;
    const std::string text = column < row.size() ? row[column].value() : "0";
    std::size_t digits = 0;
    const int number = std::stoi(text, &digits);
    const std::string_view unit = std::string_view(text).substr(digits);
    return number * (unit == "d" ? 24h : unit == "h" ? 1h : unit == "min" ? 1min : unit == "s" ? 1s : 1ms);
}

std::optional<std::string> copy_of(std::optional<std::string_view> text) {
    return text ? std::optional<std::string>(*text) : std::nullopt;
}

/// A member of PostgreSQL's own problem document. A replay has none, because its body comes from a handler.
std::optional<std::string> member_of_refusal(const Result& result, std::string_view name) {
    if (result.next != Instruction::send || headers_in(result.headers.value_or("{}")).contains("Idempotent-Replay")) {
        return std::nullopt;
    }
    return text_member_of(result.body.value_or(""), name);
}

}  // namespace

Result result_in(const Installation& installation, protocol::Values row) {
    if (row.size() <= 2) {
        const auto [next, status, headers, body, claim] = columns_of(row.at(0).value());
        return {instruction_named(next.value()),
                status ? std::optional(integer_in(*status)) : std::nullopt,
                copy_of(headers),
                copy_of(body),
                copy_of(claim),
                idle_limit_in(row, 1)};
    }
    // cppcheck-suppress containerOutOfBounds ; at() throws if a driver has dropped a column
    std::optional<std::string>& body = row.at(3);
    return {.next = instruction_named(row[0].value()),
            .status = row[1].transform([](const std::string& digits) { return std::stoi(digits); }),
            .headers = std::move(row[2]),
            .body = installation.is_binary ? std::move(body) : body.transform(bytes_of),
            .claim = std::move(row.at(4)),
            .idle_limit = idle_limit_in(row, 5)};
}

bool is_reuse(const Result& result) { return member_of_refusal(result, "code") == "idempotency_key_reuse"; }

bool is_refused_for_secret(const Result& result) { return member_of_refusal(result, "reason") == "other_secret"; }

std::optional<std::string> fingerprint_of_other_secret(const Result& result) {
    return result.next == Instruction::send && result.claim ? text_member_of(*result.claim, "fingerprint")
                                                            : std::nullopt;
}

bool has_waited_in_vain(const Result& result) { return member_of_refusal(result, "code") == "request_in_progress"; }

std::chrono::milliseconds age_of_attempt(const Result& result) {
    const json problem = json::parse(result.body.value_or(""), nullptr, false);
    return std::chrono::milliseconds(problem.is_object() ? problem.value("running_ms", std::int64_t{0}) : 0);
}

std::optional<std::chrono::milliseconds> age_of_slow_attempt(const Result& result) {
    const json problem = json::parse(result.body.value_or(""), nullptr, false);
    if (!problem.contains("age_ms")) {
        return std::nullopt;
    }
    return std::chrono::milliseconds(problem.at("age_ms").get<std::int64_t>());
}

std::string name_of_key(const std::string& claim) {
    const json members = json::parse(claim);
    return std::format("principal_id {}, key {}", members.value("principal_id", ""), members.value("key", ""));
}

bool has_steps(const std::string& claim) { return member_of(claim, "has_steps") == "true"; }

std::optional<Uuid> key_of_step(const std::string& claim) {
    return text_member_of(claim, "step_key").and_then(Uuid::parse);
}

const Headers& headers_in(std::string_view text) {
    // Most responses have the same headers as the last response, so keep the parsed headers.
    thread_local std::pair<std::string, Headers> last{"{}", {}};
    if (text != last.first) {
        const json object = json::parse(text);
        Headers headers;
        for (const auto& [name, values] : object.items()) {
            for (const json& value : values) {  // iterating over a JSON string yields that string
                headers.emplace(name, bytes_of_header(value.get_ref<const std::string&>()));
            }
        }
        last = {std::string(text), std::move(headers)};
    }
    return last.second;
}

void replace_body(http::Response& response, std::string stored) {
    response.body = std::move(stored);
    response.headers.remove("Content-Length");
}

void apply(Result result, http::Response& response) {
    const bool has_own_cookies = response.headers.get("Set-Cookie").has_value();
    for (const auto& [name, value] : headers_in(result.headers.value_or("{}"))) {
        if (name != "Set-Cookie") {
            response.headers.set(name, value);
        } else if (!has_own_cookies) {
            // A replay gets the stored cookies here. The first response already has them, because its handler set them.
            response.headers.add(name, value);
        }
    }
    if (result.body) {
        replace_body(response, *std::move(result.body));
    }
}

http::Response response_in(Result result) {
    http::Response response{result.status.value(), {}, {}};
    apply(std::move(result), response);
    return response;
}

}  // namespace idempotency::store
