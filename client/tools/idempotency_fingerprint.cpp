// idempotency-fingerprint: the fingerprint of a request on the command line, and why it is what it is.
#include <CLI/CLI.hpp>
#include <fstream>
#include <iostream>
#include <iterator>
#include <optional>
#include <stdexcept>
#include <string>
#include <vector>

#include "core/hex.hpp"
#include "core/http_fingerprint.hpp"

namespace {

using idempotency::CanonicalJson;
using idempotency::CanonicalJsonError;
using idempotency::CoveredBody;

constexpr int exit_refused = 1;  // no canonical form, or a file that cannot be read
constexpr int exit_usage = 2;

struct Arguments {
    std::string method;
    std::string target;
    std::string file;
    std::string content_type;
    std::vector<std::string> ignored;
    bool canonical = false;
    bool explain = false;
};

std::optional<std::string> read_all(const std::string& file) {
    if (file.empty() || file == "-") {
        return std::string(std::istreambuf_iterator<char>(std::cin), {});
    }
    try {
        std::ifstream input(file, std::ios::binary);
        std::string text(std::istreambuf_iterator<char>(input), {});
        return input ? std::optional(text) : std::nullopt;
    } catch (const std::ios_base::failure&) {  // a folder
        return std::nullopt;
    }
}

/// Where and why a body has no canonical JSON.
std::string fault_of_json(const std::string& body) {
    CanonicalJson canonical_json;
    std::string canonical;
    const CanonicalJsonError error = canonical_json.write(body, canonical);
    return "byte " + std::to_string(canonical_json.error_offset()) + ": " + std::string(to_string(error));
}

std::string explanation(const std::string& body, const CoveredBody& covered) {
    if (body.empty()) {
        return "body: none, so that nothing of it is covered";
    }
    const std::string sizes = std::to_string(covered.text.size()) + " bytes of " + std::to_string(body.size());
    switch (covered.kind) {
        case CoveredBody::Kind::json:
            return "body: its canonical JSON (RFC 8785), " + sizes +
                   (covered.exact ? ", and the digits of its long numbers" : "");
        case CoveredBody::Kind::form:
            return "body: the lines of its form, which --canonical prints";
        case CoveredBody::Kind::without_boundary:
            return "body: its bytes without the boundary, " + sizes + ", because it is not a well-formed upload";
        case CoveredBody::Kind::bytes:
            break;
    }
    return "body: its " + std::to_string(body.size()) + " raw bytes, because of " + fault_of_json(body);
}

int run(const Arguments& arguments) {
    const auto refuse = [](const std::string& reason) {
        std::cerr << "idempotency-fingerprint: " << reason << "\n";
        return exit_refused;
    };
    const std::optional<std::string> body = read_all(arguments.file);
    if (!body) {
        return refuse("cannot read " + arguments.file);
    }
    const CoveredBody covered =
        idempotency::cover_body(arguments.content_type, *body, idempotency::IgnoredFields(arguments.ignored));
    if (arguments.canonical) {
        if (covered.kind == CoveredBody::Kind::bytes && !body->empty()) {
            return refuse("no canonical form: " + fault_of_json(*body));
        }
        std::cout << covered.text << std::flush;
        return 0;
    }
    std::cout << idempotency::to_hex(idempotency::http_fingerprint(arguments.method, arguments.target, covered))
              << "\n";
    if (arguments.explain) {
        std::cout << explanation(*body, covered) << "\n";
    }
    return 0;
}

std::string check_target(const std::string& target) {
    const bool good = target.starts_with('/') && target.find('#') == std::string::npos;
    return good ? "" : "must be an absolute path, perhaps with a query, as /api/v1/orders?notify=true";
}

std::string check_pointer(const std::string& pointer) try {
    const idempotency::IgnoredFields checked({pointer});
    return "";
} catch (const std::invalid_argument& error) {
    return error.what();
}

}  // namespace

int main(int argc, char** argv) try {
    CLI::App app{"Prints the fingerprint of a request. pg_idempotency compares it to tell a retry from a reused key.",
                 "idempotency-fingerprint"};
    Arguments arguments;
    const auto not_empty = [](const std::string& text) { return text.empty() ? "must not be empty" : ""; };
    app.add_option("METHOD", arguments.method, "the method, in any case")->required()->check(not_empty);
    app.add_option("PATH", arguments.target, "the escaped path as it is sent, with its query")
        ->required()
        ->check(check_target);
    app.add_option("FILE", arguments.file, "the body (default: standard input)");
    app.add_option("--content-type", arguments.content_type,
                   "the header Content-Type, which a form or an upload needs");
    app.add_option("--ignore", arguments.ignored, "a field that does not count, such as /card/cipher; can be repeated")
        ->allow_extra_args(false)
        ->check(check_pointer);
    app.add_flag("--canonical", arguments.canonical, "print only the canonical body; exit with 1 if there is none");
    app.add_flag("--explain", arguments.explain, "print the rule that was used, and the reason");
    try {
        app.parse(argc, argv);
    } catch (const CLI::CallForHelp& help) {
        return app.exit(help);
    } catch (const CLI::ParseError& error) {
        std::cerr << "idempotency-fingerprint: " << error.what() << "\n\n" << app.help();
        return exit_usage;
    }
    return run(arguments);
} catch (const std::exception& error) {
    std::cerr << "idempotency-fingerprint: " << error.what() << "\n";
    return exit_refused;
}
