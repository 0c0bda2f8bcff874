# Version 1.4 had the private headers of all adapters in one folder. Programs that include one of those paths keep compiling,
# because this writes a header for each that includes its adapter.
set(old_headers ${CMAKE_CURRENT_BINARY_DIR}/old_headers)

function(keep_old_headers library)
  foreach(name ${ARGN})
    file(CONFIGURE OUTPUT ${old_headers}/idempotency/adapters/detail/${library}_${name}.hpp @ONLY CONTENT [[
// A path of version 1.4.
#include <idempotency/adapters/@library@.hpp>
#if __has_include(<idempotency/adapters/detail/@library@/@name@.hpp>)
#include <idempotency/adapters/detail/@library@/@name@.hpp>
#endif
]])
  endforeach()
endfunction()

keep_old_headers(drogon client driver link loan messages own_commits_driver own_commits_marker own_commits_watch request
  run statement version work)
keep_old_headers(httplib attempts response routes)
keep_old_headers(libpqxx checks fate libpq local_settings own_commits_connection own_commits_marker
  own_commits_transaction pipeline pool savepoint scope session watch work)
