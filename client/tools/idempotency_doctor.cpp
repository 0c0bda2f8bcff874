// idempotency-doctor: looks at one database and says what is wrong with its key store, and what to type.
#include <CLI/CLI.hpp>
#include <iostream>

#include "doctor/examine.hpp"
#include "doctor/report.hpp"
#include "idempotency/version.hpp"
#include "usage.hpp"

namespace {

constexpr int exit_unknown = 3;  // to monitoring, wrong arguments are a check that could not look

std::string list_of_checks() {
    std::string text = "Checks:\n";
    for (const doctor::Check& check : doctor::all_checks({})) {
        std::string name(check.name);
        name.resize(14, ' ');
        text += "  " + name + std::string(check.about) + "\n";
    }
    return text +
           "Run suggested commands that start with $ in a shell, and the others in psql, as a superuser\n"
           "unless the advice names another role. \"$CONNINFO\" stands for the connection string.\n"
           "Exit status, as for Nagios plugins: 0 ok, 1 warning, 2 critical, 3 unknown (such as no\n"
           "connection, a missing privilege or invalid arguments).";
}

}  // namespace

int main(int argc, char** argv) try {
    CLI::App app("Checks a pg_idempotency installation and suggests a fix for each problem. It changes nothing.",
                 "idempotency-doctor");
    doctor::Options options;
    bool json = false;
    int patience = static_cast<int>(options.patience.count());
    std::vector<std::string> names;
    for (const doctor::Check& check : doctor::all_checks(options)) {
        names.emplace_back(check.name);
    }
    app.add_option("--conninfo", options.conninfo,
                   "database name, connection string or URI (default: libpq's environment variables)");
    app.add_option("--skip", options.skipped, "skip this check (repeatable)")
        ->allow_extra_args(false)
        ->check(CLI::IsMember(names).description("CHECK"));
    app.add_option("--patience", patience, "report waits, idle transactions and held keys after this many seconds")
        ->check(CLI::Range(0, 86400).description("SECONDS"))
        ->capture_default_str();
    app.add_flag("--json", json, "print the report as JSON");
    app.set_version_flag("--version", "idempotency-doctor " IDEMPOTENCY_VERSION);
    app.footer(list_of_checks());
    try {
        app.parse(argc, argv);
    } catch (const CLI::Success& shown) {
        return app.exit(shown);
    } catch (const CLI::ParseError& error) {
        std::cerr << "idempotency-doctor: " << tools::message_without_password(error) << "\n\n" << app.help();
        return exit_unknown;
    }
    options.patience = std::chrono::seconds(patience);
    const std::vector<doctor::Finding> findings = doctor::examine(options);
    json ? doctor::write_json(std::cout, findings) : doctor::write_text(std::cout, findings);
    return doctor::exit_status(findings);
} catch (const std::exception& error) {
    std::cerr << "idempotency-doctor: " << error.what() << "\n";
    return exit_unknown;
}
