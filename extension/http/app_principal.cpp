// Changes app.principal for our own statements, and gives the application its value back.
#include "http/app_principal.hpp"

#include <string_view>

#include "pg/boundary.hpp"

namespace idempotency::app_principal {
namespace {

constexpr const char* setting_name = "app.principal";
/// Holds the principal that we have left in app.principal.
constexpr const char* note_name = "idempotency_claim.app_principal";

/// Empty if the session does not know the setting.
std::string_view current(const char* name) {
    const char* const value = pg::call([&] { return GetConfigOption(name, true, false); });
    return value != nullptr ? value : "";
}

void set_for_transaction(const char* name, const std::string& value) {
    pg::call([&] {
        (void)set_config_option(name, value.c_str(), PGC_USERSET, PGC_S_SESSION, GUC_ACTION_LOCAL, true, 0, false);
    });
}

bool is_from_application(const std::string& value) {
    const char* const by_default = pg::call([] { return GetConfigOptionResetString(setting_name); });
    return value != current(note_name) && (by_default == nullptr || value != by_default);
}

}  // namespace

std::optional<std::string> switch_to(const Uuid& principal_id) {
    const std::string principal = principal_id.to_string();
    std::string earlier(current(setting_name));
    if (earlier == principal) {
        return std::nullopt;
    }
    set_for_transaction(setting_name, principal);
    return earlier.empty() ? std::nullopt : std::optional(std::move(earlier));
}

void restore(const std::optional<std::string>& earlier) {
    if (earlier) {
        set_for_transaction(setting_name, *earlier);
    }
}

void hand_over(const Uuid& principal_id, const std::optional<std::string>& earlier) {
    if (earlier && is_from_application(*earlier)) {
        restore(earlier);
    } else {
        set_for_transaction(note_name, principal_id.to_string());
    }
}

}  // namespace idempotency::app_principal
