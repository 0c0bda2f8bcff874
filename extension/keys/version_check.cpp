// Checks the version of the extension's SQL functions, and remembers the answer until a function changes.
#include "keys/version_check.hpp"

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "core/version_numbers.hpp"
#include "pg/boundary.hpp"

namespace idempotency {
namespace {

/// The earliest version that has each SQL function that this library calls. Raising it means that users of earlier
/// versions cannot use keys between make install and the update, so it must never pass the last release.
constexpr const char* oldest_supported = "2.0";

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

/// The extension's row of pg_extension.
struct CatalogRow {
    const char* version = nullptr;  ///< null if the extension is not installed
    Oid schema = InvalidOid;
};

/// We scan the catalog without SQL, because the caller may lack the privilege to read it. May raise a server error.
CatalogRow read_catalog() {
    ScanKeyData name{};
    ScanKeyInit(&name, Anum_pg_extension_extname, BTEqualStrategyNumber, F_NAMEEQ, CStringGetDatum("pg_idempotency"));
    Relation catalog = table_open(ExtensionRelationId, AccessShareLock);
    SysScanDesc scan = systable_beginscan(catalog, ExtensionNameIndexId, true, nullptr, 1, &name);
    CatalogRow found;
    if (HeapTuple row = systable_getnext(scan)) {
        bool is_null = false;  // the column is NOT NULL
        const Datum value = heap_getattr(row, Anum_pg_extension_extversion, RelationGetDescr(catalog), &is_null);
        found = {TextDatumGetCString(value), reinterpret_cast<Form_pg_extension>(GETSTRUCT(row))->extnamespace};
    }
    systable_endscan(scan);
    table_close(catalog, AccessShareLock);
    return found;
}

/// The version in this database, if it is too old.
std::optional<std::string> unsupported_version() {
    const char* const version = pg::call(read_catalog).version;
    if (version == nullptr || numbers_of(version) >= numbers_of(oldest_supported)) {
        return std::nullopt;
    }
    return version;
}

}  // namespace

Oid extension_schema() {
    static std::optional<std::uint64_t> read_at;
    static Oid schema = InvalidOid;
    if (const std::uint64_t changes = count_of_function_changes(); read_at != changes) {
        schema = pg::call(read_catalog).schema;
        read_at = changes;
    }
    return schema;
}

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
