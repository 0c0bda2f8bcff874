# The C++ tests, and the programs that the suites in tests/suites need.
find_package(GTest CONFIG REQUIRED)
idempotency_require_library(httplib httplib::httplib cpp-httplib)

# Tests wait for PostgreSQL, not for themselves. Without optimisation they build in half the time.
add_compile_options(-O0)
# Several sources are compiled as one, and a fixture can be in a namespace without a name.
add_compile_options($<$<CXX_COMPILER_ID:GNU>:-Wno-subobject-linkage>)

# Shared by all of them, with the headers that take longest to read.
add_library(test_support STATIC support/orders_fixture.cpp support/proxy.cpp support/test_database.cpp)
target_include_directories(test_support PUBLIC support ../client ../client/src)
target_compile_definitions(test_support PUBLIC SOURCE_FOLDER="${CMAKE_CURRENT_SOURCE_DIR}/.." BUILD_FOLDER="${CMAKE_BINARY_DIR}")
target_link_libraries(test_support PUBLIC idempotency httplib::httplib nlohmann_json::nlohmann_json PostgreSQL::PostgreSQL
  OpenSSL::Crypto GTest::gmock Threads::Threads)
target_precompile_headers(test_support PRIVATE <gtest/gtest.h> <gmock/gmock.h> <httplib.h> <nlohmann/json.hpp> <idempotency/stage.hpp>)
function(add_test_program name)
  add_executable(${name} ${ARGN})
  set_target_properties(${name} PROPERTIES UNITY_BUILD_BATCH_SIZE 20)
  target_precompile_headers(${name} REUSE_FROM test_support)
  target_link_libraries(${name} PRIVATE test_support)
endfunction()

file(GLOB unit_sources CONFIGURE_DEPENDS unit/*.cpp)
add_test_program(unit_tests ${unit_sources})
target_link_libraries(unit_tests PRIVATE GTest::gtest_main)

# It takes only the headers of the library.
add_library(hidden_library SHARED integration/hidden_library.cpp)
set_target_properties(hidden_library PROPERTIES CXX_VISIBILITY_PRESET hidden)
target_include_directories(hidden_library PRIVATE ../client/include)
target_link_libraries(hidden_library PRIVATE httplib::httplib)
target_link_options(hidden_library PRIVATE $<$<PLATFORM_ID:Darwin>:LINKER:-undefined,dynamic_lookup>)

file(GLOB integration_sources CONFIGURE_DEPENDS integration/*_test.cpp)
set(boost_sources integration/asio_example_test.cpp integration/at_most_once_asio_test.cpp integration/at_most_once_beast_test.cpp
  integration/http_servers_test.cpp)
list(TRANSFORM boost_sources PREPEND ${CMAKE_CURRENT_SOURCE_DIR}/)
list(REMOVE_ITEM integration_sources ${boost_sources})
add_test_program(integration_tests ${integration_sources})
target_link_libraries(integration_tests PRIVATE hidden_library GTest::gtest_main)
add_dependencies(integration_tests orders_server)
set_target_properties(integration_tests PROPERTIES UNITY_BUILD_BATCH_SIZE 14) # two units, for two cores

# make test goes without these integration tests, because Boost takes long to install and to compile.
if(BEAST_HEADERS)
  add_test_program(boost_tests ${boost_sources})
  target_include_directories(boost_tests SYSTEM PRIVATE ${BEAST_HEADERS})
  target_link_libraries(boost_tests PRIVATE GTest::gtest_main)
endif()

# A client's view, for any server that speaks the orders contract.
file(GLOB conformance_sources CONFIGURE_DEPENDS conformance/*.cpp)
add_test_program(conformance_tests ${conformance_sources})

# Everything that cmake --install copies.
add_custom_target(installed)
add_dependencies(installed idempotency idempotency_protocol idempotency-doctor idempotency-fingerprint idempotency-openapi)
if(TARGET idempotency-verify) # it needs Boost
  add_dependencies(installed idempotency-verify)
endif()

# What the Makefile builds for the chosen suites. Several targets would be built one after the other.
add_custom_target(suite_programs)
separate_arguments(programs UNIX_COMMAND "$ENV{SUITE_PROGRAMS}")
add_dependencies(suite_programs idempotency ${programs})

# make check-pool_exit
add_executable(short_job faults/short_job.cpp)
target_link_libraries(short_job PRIVATE idempotency Threads::Threads)
add_executable(unfinished_job faults/unfinished_job.cpp)
target_link_libraries(unfinished_job PRIVATE idempotency Threads::Threads)
add_executable(busy_job faults/busy_job.cpp)
target_link_libraries(busy_job PRIVATE idempotency Threads::Threads)
add_dependencies(short_job unfinished_job busy_job)
add_library(plugin MODULE EXCLUDE_FROM_ALL faults/plugin.cpp)
target_link_libraries(plugin PRIVATE idempotency -l:libcrypto.a)
# An exported inline variable of the standard library would keep the plugin loaded.
target_link_options(plugin PRIVATE LINKER:--exclude-libs,ALL)
add_executable(plugin_host EXCLUDE_FROM_ALL faults/plugin_host.cpp)
target_link_libraries(plugin_host PRIVATE ${CMAKE_DL_LIBS} Threads::Threads)
add_dependencies(plugin_host plugin)

# make check-alerts
idempotency_require_library(prometheus-cpp prometheus-cpp::core prometheus-cpp-core)
add_executable(scraped_service operations/alerts/scraped_service.cpp)
target_link_libraries(scraped_service PRIVATE idempotency prometheus-cpp::core)

# make check-anomalies
add_test_program(extension_anomalies EXCLUDE_FROM_ALL faults/anomalies/extension_scripts.cpp faults/anomalies/extension_test.cpp)
target_link_libraries(extension_anomalies PRIVATE GTest::gtest_main)

# The service for make bench and make check-cost. make test goes without libpqxx.
find_package(PkgConfig QUIET)
if(PKG_CONFIG_FOUND)
  pkg_check_modules(PQXX QUIET IMPORTED_TARGET libpqxx)
endif()
if(PQXX_FOUND)
  add_executable(bench_service bench/apps/service.cpp)
  target_compile_options(bench_service PRIVATE $<$<NOT:$<CONFIG:None>>:-O2>)
  target_compile_options(bench_service PRIVATE -Wno-cpp) # libpqxx 6 includes <ciso646>, which warns of itself
  target_link_libraries(bench_service PRIVATE idempotency httplib::httplib PkgConfig::PQXX nlohmann_json::nlohmann_json PostgreSQL::PostgreSQL OpenSSL::Crypto)
endif()

# The service for tests/conformance/stage/run.sh.
add_executable(stage_service conformance/stage/service.cpp)
target_link_libraries(stage_service PRIVATE idempotency httplib::httplib nlohmann_json::nlohmann_json PostgreSQL::PostgreSQL)
