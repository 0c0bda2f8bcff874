// The verdicts per route, as text and as JSON.
#include "report.hpp"

#include <array>
#include <iomanip>
#include <nlohmann/json.hpp>
#include <ostream>
#include <regex>
#include <sstream>

namespace verify {
namespace {

struct Wording {
    const char* name;
    const char* remedy;
};

/// In the order of Verdict.
constexpr std::array<Wording, 7> wordings{{
    {"ran twice",
     "The key had no effect. Add the middleware to this route, and let principal or guest say who sends the request."},
    {"wrote outside",
     "These tables changed outside of the transaction of the key. Use the connection of the request. If a background "
     "job or a hook writes them, pass --ignore-table."},
    {"replay differs",
     "Something changes the response or refuses the retry before the key is read. Move that code into the handler. If "
     "a header is new in each response, pass --ignore-header. If the request ends its own session, pass "
     "--ignore-route."},
    {"refused",
     "The request failed. If it works without a key, the log of the application has the reason and the remedy."},
    {"not checked", "Check the address of the application and the connection to the database, or raise --timeout."},
    {"wrote nothing", ""},
    {"protected", ""},
}};

constexpr std::array blind_spots{
    "routes that got no request, and writes in a GET",
    "effects outside of this database, such as emails, payments and jobs in Redis",
    "writes that commit after the retry has ended",
    "conflicts between different requests, because one write runs at a time",
};

constexpr const char* no_write =
    "No request changed a table. Send your tests to this proxy, and check that the application commits to this "
    "database.";

const Wording& wording_of(Verdict verdict) { return wordings.at(static_cast<std::size_t>(verdict)); }

std::string listed(const std::set<std::string>& names) {
    std::string text;
    for (const std::string& name : names) {
        text += (text.empty() ? "" : ", ") + name;
    }
    return text;
}

/// Such as orders, line-items, addItem, export.csv or v2. Random text rarely has this form.
bool is_name(const std::string& segment) {
    static const std::regex words("([A-Z]?[a-z]+[_.:-]?){1,4}[0-9]{0,2}");
    return segment.empty() || (segment.size() <= 24 && std::regex_match(segment, words));
}

/// The first field of a mutation in GraphQL, after a space. Otherwise one route would stand for the whole API.
std::string mutation_of(const Request& request) {
    constexpr std::size_t searched = 4096;  // std::regex needs stack for each character
    static const std::regex mutation(R"(^(?:[^"]*\})?\s*mutation\b[^{"]*\{\s*(\w{1,64}))");
    const nlohmann::json body = nlohmann::json::parse(request.body(), nullptr, false);
    if (!body.contains("query") || !body["query"].is_string()) {
        return "";
    }
    const std::string start = body["query"].get_ref<const std::string&>().substr(0, searched);
    std::smatch found;
    return std::regex_search(start, found, mutation) ? " " + found.str(1) : "";
}

}  // namespace

std::string route_of(const Request& request) {
    const std::string target = text_of(request.target());
    std::istringstream path(target.substr(0, target.find_first_of("?#")));
    std::string route;
    for (std::string segment; std::getline(path, segment, '/');) {
        if (!segment.empty()) {
            route += "/" + (is_name(segment) ? segment : "*");
        }
    }
    return text_of(request.method_string()) + " " + (route.empty() ? "/" : route) + mutation_of(request);
}

void Report::add(const std::string& route, const Finding& finding) {
    Line& line = lines_[{finding.verdict, route}];
    ++line.writes;
    line.details.insert(finding.details.begin(), finding.details.end());
}

bool Report::has_passed() const { return faults() == 0 && count(Verdict::is_protected) > 0; }

void Report::write_text(std::ostream& out, const Tables& unwatched) const {
    out << count(Verdict::is_protected) << " protected, " << faults() << " with a fault, "
        << count(Verdict::wrote_nothing) << " wrote nothing\n";
    for (auto entry = lines_.begin(); entry != lines_.end();) {
        const auto& [key, line] = *entry++;
        const auto& [verdict, route] = key;
        out << std::left << std::setw(15) << wording_of(verdict).name << std::right << std::setw(4) << line.writes
            << ' ' << route << (line.details.empty() ? "" : ": ") << listed(line.details) << '\n';
        const bool is_last_of_verdict = entry == lines_.end() || entry->first.first != verdict;
        if (is_last_of_verdict && is_fault(verdict)) {
            out << "    " << wording_of(verdict).remedy << '\n';
        }
    }
    if (faults() == 0 && !has_passed()) {
        out << no_write << '\n';
    }
    out << "This test cannot see:\n";
    for (const char* spot : blind_spots) {
        out << "    " << spot << '\n';
    }
    if (!unwatched.empty()) {
        out << "    tables on which this role may not create a trigger: " << listed(unwatched) << '\n';
    }
}

void Report::write_json(std::ostream& out, const Tables& unwatched) const {
    nlohmann::ordered_json routes = nlohmann::ordered_json::array();
    for (const auto& [key, line] : lines_) {
        const Wording& wording = wording_of(key.first);
        routes.push_back({{"route", key.second},
                          {"verdict", wording.name},
                          {"writes", line.writes},
                          {"details", line.details},
                          {"remedy", wording.remedy}});
    }
    const nlohmann::ordered_json report{
        {"passed", has_passed()}, {"routes", routes}, {"unwatched_tables", unwatched}, {"cannot_see", blind_spots}};
    out << report.dump(2, ' ', false, nlohmann::json::error_handler_t::replace) << '\n';
}

int Report::count(Verdict verdict) const {
    int writes = 0;
    for (const auto& [key, line] : lines_) {
        writes += key.first == verdict ? line.writes : 0;
    }
    return writes;
}

int Report::faults() const {
    int writes = 0;
    for (const auto& [key, line] : lines_) {
        writes += is_fault(key.first) ? line.writes : 0;
    }
    return writes;
}

}  // namespace verify
