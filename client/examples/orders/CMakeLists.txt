# The orders server. Builds by itself against an installed libidempotency, and as a part of the library's own build.
cmake_minimum_required(VERSION 3.25)
project(orders_server CXX)

set(CMAKE_CXX_STANDARD 20)
set(CMAKE_CXX_STANDARD_REQUIRED ON)
if(NOT TARGET idempotency::idempotency)
  find_package(idempotency REQUIRED)
endif()
find_package(nlohmann_json REQUIRED)
find_package(CLI11 REQUIRED)
find_package(OpenSSL REQUIRED)
find_package(Threads REQUIRED)
find_package(PkgConfig REQUIRED)
pkg_check_modules(HTTPLIB REQUIRED IMPORTED_TARGET GLOBAL cpp-httplib)
pkg_check_modules(PROMETHEUS REQUIRED IMPORTED_TARGET prometheus-cpp-core)

add_executable(orders_server main.cpp routes.cpp httplib_server.cpp orders.cpp demo_behaviour.cpp)
target_link_libraries(orders_server PRIVATE idempotency::idempotency PkgConfig::HTTPLIB PkgConfig::PROMETHEUS
  CLI11::CLI11 OpenSSL::Crypto nlohmann_json::nlohmann_json Threads::Threads)

# make demo and make test go without it, because Boost takes long to install and to compile.
option(ORDERS_BEAST "offer --http beast" ON)
if(ORDERS_BEAST)
  find_package(Boost REQUIRED)
  target_sources(orders_server PRIVATE beast_server.cpp)
  # Not Boost::headers, whose definitions would make all sources compile again when this option changes.
  target_include_directories(orders_server SYSTEM PRIVATE ${Boost_INCLUDE_DIRS})
else()
  target_sources(orders_server PRIVATE without_beast.cpp)
endif()
set_source_files_properties(beast_server.cpp without_beast.cpp PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)
