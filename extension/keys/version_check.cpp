// Checks the version of the extension's SQL functions, and remembers the answer until a function changes.
#include "keys/version_check.hpp"

#include <cstdint>
#include <optional>
#include <string>

#include "pg/local_settings.hpp"
#include "pg/spi.hpp"

namespace idempotency {
namespace {

/// The earliest version that has each SQL function that this library calls. Raising it means that users of earlier
/// versions cannot use keys between make install and the update, so it must never pass the last release.
constexpr const char* oldest_supported = "1.8";

/// Grows whenever any function changes, as it does when the extension is created, or its update is rolled back.
std::uint64_t count_of_function_changes() {
    static std::uint64_t changes = 0;
    [[maybe_unused]] static const bool is_counting = pg::call([] {
        const auto on_changed_function = [](Datum /*argument*/, auto /*cache*/, uint32 /*hash*/) { ++changes; };
        CacheRegisterSyscacheCallback(PROCOID, on_changed_function, Datum{});
        return true;
    });
    return changes;
}

/// The version in this database, if it is too old.
std::optional<std::string> unsupported_version() {
    static pg::Statement statement(
        "SELECT extversion FROM %s.pg_extension WHERE extname = 'pg_idempotency'"
        " AND string_to_array(extversion, '.')::integer[] < string_to_array($1, '.')::integer[]");
    const pg::Spi spi;
    pg::LocalSettings settings;
    settings.fix_search_path();
    if (statement.execute("pg_catalog", {std::string(oldest_supported)}, pg::Sees::now) == 0) {
        return std::nullopt;
    }
    const Datum version = pg::column(1).value();
    return pg::call([&] { return TextDatumGetCString(version); });
}

}  // namespace

void require_supported_version(const char* schema) {
    static std::optional<std::uint64_t> confirmed_at;
    const std::uint64_t changes = count_of_function_changes();
    if (confirmed_at == changes) {
        return;
    }
    if (const std::optional<std::string> version = unsupported_version()) {
        const std::string quoted_schema = pg::call([&] { return quote_identifier(schema); });
        pg::fail(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, "the extension pg_idempotency needs an update",
                 "This database has version " + *version + ", and the server's library needs " + oldest_supported +
                     " or later.",
                 "As a superuser, run: ALTER EXTENSION pg_idempotency UPDATE; SELECT " + quoted_schema +
                     ".idempotency_install();");
    }
    confirmed_at = changes;
}

}  // namespace idempotency
