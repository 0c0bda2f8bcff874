// Turns an exception into text for the log. Most messages are left out by default, because they can quote private data
// from the request.
#include "log_text.hpp"

#include <cxxabi.h>

#include <algorithm>
#include <cstdlib>
#include <memory>
#include <string_view>
#include <typeinfo>
#include <utility>

#include "idempotency/core/sqlstate.hpp"
#include "idempotency/detail/failover.hpp"
#include "base/program_error.hpp"
#include "retry/retry.hpp"

namespace idempotency {
namespace {

constexpr const char* how_to_see_more = " (set the option log_messages to see the message)";

/// The names of SQLSTATEs from appendix A of PostgreSQL's manual, and our own. Other errors are logged by their code.
constexpr std::pair<std::string_view, std::string_view> condition_names[] = {
    {"08006", "connection_failure"},
    {"08007", "transaction_resolution_unknown"},
    {"08P01", "protocol_violation"},
    {"0A000", "feature_not_supported"},
    {"22001", "string_data_right_truncation"},
    {"22003", "numeric_value_out_of_range"},
    {"22004", "null_value_not_allowed"},
    {"22007", "invalid_datetime_format"},
    {"22008", "datetime_field_overflow"},
    {"22012", "division_by_zero"},
    {"22021", "character_not_in_repertoire"},
    {"22023", "invalid_parameter_value"},
    {"22P02", "invalid_text_representation"},
    {"22P05", "untranslatable_character"},
    {"23502", "not_null_violation"},
    {"23503", "foreign_key_violation"},
    {"23505", "unique_violation"},
    {"23514", "check_violation"},
    {"23P01", "exclusion_violation"},
    {"25006", "read_only_sql_transaction"},
    {"25P01", "no_active_sql_transaction"},
    {"25P02", "in_failed_sql_transaction"},
    {"25P03", "idle_in_transaction_session_timeout"},
    {"25P04", "transaction_timeout"},
    {"40001", "serialization_failure"},
    {"40P01", "deadlock_detected"},
    {"42501", "insufficient_privilege"},
    {"42601", "syntax_error"},
    {"42703", "undefined_column"},
    {"42804", "datatype_mismatch"},
    {"42883", "undefined_function"},
    {"42P01", "undefined_table"},
    {"42P02", "undefined_parameter"},
    {"42P18", "indeterminate_datatype"},
    {"53300", "too_many_connections"},
    {"55P03", "lock_not_available"},
    {"57014", "query_canceled"},
    {"57P01", "admin_shutdown"},
    {"57P03", "cannot_connect_now"},
    {"P0001", "raise_exception"},
    {"IK001", "request_in_progress"},
    {"IK002", "key_left_in_progress"},
    {"IK003", "key_not_in_progress"},
    {"IK004", "status_not_final"},
    {"IK005", "table_not_expected"},
    {"IK006", "key_out_of_time"},
    {"IK007", "effect_mismatch"},
    {"IK008", "attempt_replaced"},
};

std::string name_of_type(const std::exception& error) {
    const char* const mangled = typeid(error).name();
    const std::unique_ptr<char, decltype(&std::free)> name(abi::__cxa_demangle(mangled, nullptr, nullptr, nullptr),
                                                           std::free);
    return name ? name.get() : mangled;
}

/// The size in bytes of the control character or line separator at the front of a UTF-8 text, or 0 if there is none.
std::size_t size_of_control(std::string_view text) {
    const auto byte = [&](std::size_t at) { return at < text.size() ? static_cast<unsigned char>(text[at]) : 0; };
    if (byte(0) < 0x20 || byte(0) == 0x7F) {
        return 1;
    }
    if (byte(0) == 0xC2 && byte(1) >= 0x80 && byte(1) <= 0x9F) {  // U+0080 to U+009F
        return 2;
    }
    if (text.starts_with("\xE2\x80\xA8") || text.starts_with("\xE2\x80\xA9")) {  // U+2028 and U+2029
        return 3;
    }
    return 0;
}

/// Replaces control characters with spaces, because a message can quote a request, which must not forge a log line.
std::string on_one_line(std::string_view text) {
    std::string line;
    while (!text.empty()) {
        const std::size_t control = size_of_control(text);
        line += control > 0 ? ' ' : text.front();
        text.remove_prefix(std::max<std::size_t>(control, 1));
    }
    return line;
}

/// Whether the handler has deleted its own principal. That error is logged in full, because its message and hint say
/// what to do, and quote nothing from the request.
bool has_deleted_its_principal(const Error& error) {
    return error.sqlstate() == sqlstate::key_not_in_progress &&
           std::string_view(error.what()).contains("own principal");
}

bool is_cut_off(const Error& error) { return dynamic_cast<const retry::CutOff*>(&error) != nullptr; }

/// Whether a word of the message begins with our prefix. In Korean it is the first word. A quoted name does not count,
/// because that is how row-level security names a table, and no grant cures its errors.
bool names_object_of_ours(std::string_view message) {
    return message.starts_with("idempotency_") || message.contains(" idempotency_");
}

/// Returns advice for the log on how to fix an error, or an empty string for most errors. The advice is needed where
/// the error's own message is kept out of the log, or names no fix.
std::string remedy_for(const Error& error) {
    const std::string& code = error.sqlstate();
    const bool names_our_function = std::string_view(error.what()).contains("idempotency_begin_request");
    if ((code == "42883" && names_our_function) || code == sqlstate::table_not_expected) {
        return "The database lacks the functions or the tables of pg_idempotency. " + std::string(how_to_install);
    }
    if (code == "42501" && names_object_of_ours(error.what())) {
        return "The role of this service cannot use the keys. Give it access with idempotency_grant.";
    }
    if (retry::is_time_limit(code) || is_cut_off(error)) {
        return "Check the time limits: idempotency.idle_timeout, idle_in_transaction_session_timeout,"
               " transaction_timeout, and those of a pooler. If the handler waits for a second connection or another"
               " service, use steps, or atomic = false with libpqxx or Drogon.";
    }
    const bool is_key_lost = code == sqlstate::key_left_in_progress || code == sqlstate::key_not_in_progress;
    if (code == "25P01" || (is_key_lost && !has_deleted_its_principal(error))) {
        return "A handler must not end the transaction of its request. Open an inner one as your driver does"
               " (Transaction::begin with Stage), and end it before you use the outer one again.";
    }
    return "";
}

/// Returns `text` followed by `sentence`, and adds a full stop between them unless `text` ends with one.
std::string joined(const std::string& text, const std::string& sentence) {
    if (sentence.empty()) {
        return text;
    }
    return text + (text.ends_with('.') ? " " : ". ") + sentence;
}

}  // namespace

std::string log_text(const Error& error, bool with_message) {
    return joined(reason_of(error, with_message), remedy_for(error));
}

std::string reason_of(const Error& error, bool with_message) {
    const std::string& sqlstate = error.sqlstate();
    // With 08001 there was no connection, so the message cannot quote a value from a statement.
    if (with_message || sqlstate == "08001" || retry::is_usage_error(error) || is_cut_off(error) ||
        has_deleted_its_principal(error) || detail::is_no_reply(error) || detail::is_discarded_read_only(error)) {
        return on_one_line(joined(sqlstate + ": " + error.what(), error.hint()));
    }
    const auto* const found = std::ranges::find(condition_names, sqlstate, [](const auto& one) { return one.first; });
    const std::string name = found != std::end(condition_names) ? ": " + std::string(found->second) : "";
    return sqlstate + name + how_to_see_more;
}

std::string missing_grant(const std::string& role, const std::string& schema, const std::string& reason) {
    std::string argument;
    for (const char c : role) {
        argument.append(c == '\'' ? 2 : 1, c);
    }
    return joined(reason, "The role " + role + " may not use pg_idempotency. Run as an administrator: SELECT " +
                              schema + ".idempotency_grant('" + argument + "');");
}

std::string log_text(const std::exception& error, bool with_message) {
    if (with_message || dynamic_cast<const ProgramError*>(&error) != nullptr) {
        return on_one_line(error.what());
    }
    return name_of_type(error) + how_to_see_more;
}

std::string log_text(const std::exception_ptr& exception, bool with_message) {
    try {
        std::rethrow_exception(exception);
    } catch (const Error& error) {
        return log_text(error, with_message);
    } catch (const std::exception& error) {
        return log_text(error, with_message);
    } catch (...) {
        return "an exception that is not a std::exception";
    }
}

}  // namespace idempotency
