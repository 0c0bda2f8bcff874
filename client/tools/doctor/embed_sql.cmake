# Embeds the doctor's SQL files. CMake does that itself, so a cross build needs no program for it.

# Writes HEADER, which has the text of each NAME.sql below this folder as the constant doctor::sql::NAME.
function(idempotency_embed_doctor_sql header)
  file(GLOB_RECURSE files CONFIGURE_DEPENDS ${CMAKE_CURRENT_FUNCTION_LIST_DIR}/*.sql)
  set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${files})
  set(constants "")
  foreach(file IN LISTS files)
    cmake_path(GET file STEM name)
    file(READ ${file} text)
    string(APPEND constants "inline constexpr std::string_view ${name} = R\"sql(${text})sql\";\n\n")
  endforeach()
  file(CONFIGURE OUTPUT ${header} @ONLY CONTENT [[
// Generated from the SQL files in tools/doctor.
#pragma once

#include <string_view>

namespace doctor::sql {

@constants@}  // namespace doctor::sql
]])
endfunction()
