// idempotency-verify: a proxy that sends each write of your tests twice, and says for each route whether
// its key protects it.
#include <CLI/CLI.hpp>
#include <csignal>
#include <iostream>
#include <optional>

#include "idempotency/version.hpp"
#include "usage.hpp"
#include "verify/proxy.hpp"
#include "verify/trials.hpp"

namespace {

constexpr int exit_fault = 1;
constexpr int exit_usage = 2;
constexpr int exit_failure = 3;

struct Arguments {
    std::string url;
    std::string conninfo;
    bool is_for_tests = false;
    std::uint16_t port = 0;
    int timeout = 60;
    std::vector<std::string> ignored_tables;
    bool json = false;
    verify::TrialOptions trials;
};

void add_options(CLI::App& app, Arguments& arguments) {
    app.add_option("URL", arguments.url, "the address of the application, such as http://127.0.0.1:8000")->required();
    app.add_flag("--database-is-for-tests", arguments.is_for_tests,
                 "required, because the proxy repeats write requests and adds triggers to every table");
    app.add_option("--conninfo", arguments.conninfo,
                   "connection string or URI of the application's database (default: libpq's environment variables)");
    app.add_option("--port", arguments.port, "listen on this port of 127.0.0.1 (default: a free one)");
    app.add_option("--copies", arguments.trials.copies,
                   "send this many concurrent copies of each request before the retry")
        ->check(CLI::Range(1, 100).description("1 to 100"))
        ->capture_default_str();
    app.add_option("--ignore-table", arguments.ignored_tables,
                   "do not watch this table, such as a job queue; * matches any text (repeatable)")
        ->allow_extra_args(false);
    app.add_option("--ignore-header", arguments.trials.ignored_headers,
                   "allow this header to differ in a replay (repeatable)")
        ->allow_extra_args(false);
    app.add_option("--ignore-route", arguments.trials.ignored_routes,
                   "forward this route once without checking it; name it as the report does (repeatable)")
        ->allow_extra_args(false);
    app.add_option("--expect-status", arguments.trials.expected_statuses,
                   "a status that your tests expect, so it does not count as a rejection (repeatable)")
        ->check(CLI::Range(200, 499).description("200 to 499"))
        ->allow_extra_args(false);
    app.add_option("--header", arguments.trials.header, "the header that carries the key")->capture_default_str();
    app.add_option("--timeout", arguments.timeout, "seconds to wait for the response to a write request")
        ->check(CLI::Range(1, 86400).description("SECONDS"))
        ->capture_default_str();
    app.add_flag("--json", arguments.json, "print the report as JSON");
    app.set_version_flag("--version", "idempotency-verify " IDEMPOTENCY_VERSION);
    app.footer(
        "Point your tests at the address that the proxy prints. Stop it with Ctrl+C or SIGTERM to get the report.\n"
        "Exit status:\n"
        "  0  all writes were protected\n"
        "  1  a write failed the check, no write was protected, or the application rejected most requests\n"
        "  2  invalid arguments\n"
        "  3  the database or the port cannot be used");
}

/// Serves until a signal comes. The triggers are removed also after an error.
void serve(verify::Proxy& proxy, verify::Watch& watch, verify::Trials& trials) {
    try {
        watch.reset();
        // In one write, so that a program never reads the address without its port.
        std::cerr << "idempotency-verify: listening on http://127.0.0.1:" + std::to_string(proxy.port()) + "\n";
        proxy.run([&](const verify::Request& request) { return trials.run(request); });
    } catch (const std::exception&) {
        watch.remove();
        throw;
    }
}

int run(const Arguments& arguments, const verify::Application& application) {
    verify::Proxy proxy(application, arguments.port);
    verify::Watch watch(arguments.conninfo, arguments.ignored_tables);
    verify::Report report;
    verify::Trials trials(application, watch, report, arguments.trials);
    serve(proxy, watch, trials);
    const verify::Gaps gaps = watch.gaps();
    arguments.json ? report.write_json(std::cout, gaps) : report.write_text(std::cout, gaps);
    std::cout.flush();
    try {
        if (watch.remove() == verify::Removal::keys_are_locked) {
            std::cerr << "idempotency-verify: a request is still running, so the trigger on the keys stays.\n"
                         "The next run removes it, or you can run: DROP SCHEMA idempotency_verify CASCADE\n";
        }
    } catch (const std::exception& error) {
        std::cerr << "idempotency-verify: its triggers are still in the database: " << error.what()
                  << "\nThe next run removes them, or you can run: DROP SCHEMA idempotency_verify CASCADE\n";
        return exit_failure;
    }
    return report.has_passed() ? 0 : exit_fault;
}

}  // namespace

int main(int argc, char** argv) try {
    std::signal(SIGPIPE, SIG_IGN);  // Ctrl+C also ends the reader of our output, and the triggers have to go
    CLI::App app(
        "An HTTP proxy that finds routes that ignore the idempotency key. It adds a key to each write request, "
        "sends the request twice, and prints a verdict for each route.",
        "idempotency-verify");
    Arguments arguments;
    add_options(app, arguments);
    const auto usage = [&](const std::string& message) {
        std::cerr << "idempotency-verify: " << message << "\n\n" << app.help();
        return exit_usage;
    };
    std::optional<verify::Application> application;
    try {
        app.parse(argc, argv);
        if (!arguments.is_for_tests) {
            throw std::invalid_argument("this tool repeats writes, so confirm with --database-is-for-tests");
        }
        application.emplace(arguments.url, std::chrono::seconds(arguments.timeout));
    } catch (const CLI::Success& shown) {
        return app.exit(shown);
    } catch (const CLI::ParseError& error) {
        return usage(tools::message_without_password(error));
    } catch (const std::invalid_argument& error) {
        return usage(error.what());
    }
    return run(arguments, *application);
} catch (const std::exception& error) {
    std::cerr << "idempotency-verify: " << error.what() << "\n";
    return exit_failure;
}
