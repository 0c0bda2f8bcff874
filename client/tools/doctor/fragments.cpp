// Puts the files of fragments/, which several checks share, in the place of their names in braces.
#include <array>
#include <utility>

#include "check.hpp"
#include "core/text.hpp"
#include "doctor_sql.hpp"

namespace doctor {
namespace {

/// The parts by the names in braces.
constexpr std::array<std::pair<std::string_view, std::string_view>, 12> fragments{{
    {"{key_table}", sql::key_table},
    {"{installed}", sql::installed},  // which {key_table} contains, like the next
    {"{has_our_columns}", sql::has_our_columns},
    {"{schema_holder}", sql::schema_holder},
    {"{code_owner}", sql::code_owner},
    {"{or_hidden_rows}", sql::or_hidden_rows},
    {"{stored_setting}", sql::stored_setting},
    {"{held_key}", sql::held_key},
    {"{migrate_up}", sql::migrate_up},
    {"{end_if_idle}", sql::end_if_idle},
    {"{end_prepared}", sql::end_prepared},
    {"{part}", sql::part},
}};

}  // namespace

std::string whole(std::string_view sql) {
    std::string statement(sql);
    for (const auto& [name, text] : fragments) {
        statement = idempotency::with_each_replaced(statement, name, text);
    }
    return statement;
}

}  // namespace doctor
