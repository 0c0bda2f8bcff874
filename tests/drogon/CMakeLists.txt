# The services that test the driver for Drogon. They use the library as an application does.
cmake_minimum_required(VERSION 4.4)
project(drogon_tests LANGUAGES CXX)

set(CMAKE_CXX_STANDARD 23)
set(CMAKE_CXX_EXTENSIONS OFF)
add_compile_options(-Wall -Wextra -Wshadow -Werror)
add_subdirectory(../../client idempotency EXCLUDE_FROM_ALL)

# Drogon's own CMake package asks for the headers of every database that it supports.
find_package(PkgConfig REQUIRED)
pkg_check_modules(JSONCPP REQUIRED IMPORTED_TARGET jsoncpp)
link_libraries(idempotency::protocol drogon trantor PkgConfig::JSONCPP)

add_executable(service service.cpp)
target_precompile_headers(service PRIVATE <drogon/drogon.h>)

# The driver is all in headers. The library has its own suite for the sanitizers.
function(add_sanitized_service name sanitizers)
  add_executable(${name} service.cpp ${ARGN})
  target_compile_options(${name} PRIVATE -g1 -fsanitize=${sanitizers} -fno-sanitize-recover=all)
  target_link_options(${name} PRIVATE -fsanitize=${sanitizers})
endfunction()
add_sanitized_service(service_address address,undefined)
add_sanitized_service(service_thread thread thread_sanitizer.cpp)
# This file runs before the sanitizer knows of the order.
set_source_files_properties(thread_sanitizer.cpp PROPERTIES COMPILE_OPTIONS "-fno-sanitize=thread;-O2")

set(root ${CMAKE_CURRENT_SOURCE_DIR}/../..)
add_custom_command(OUTPUT protected_shop.cpp DEPENDS shop.cpp ${root}/docs/existing.md
  COMMAND ${root}/tests/support/manual.py example drogon-shop > shop.diff
  COMMAND patch --fuzz=0 --output=protected_shop.cpp ${CMAKE_CURRENT_SOURCE_DIR}/shop.cpp shop.diff)
add_executable(shop protected_shop.cpp)
target_precompile_headers(shop REUSE_FROM service)
