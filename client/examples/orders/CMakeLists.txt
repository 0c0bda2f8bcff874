# The orders server. Builds by itself against an installed libidempotency, and as a part of the library's own build.
cmake_minimum_required(VERSION 4.4)
project(orders_server CXX)

set(CMAKE_CXX_STANDARD 23)
set(CMAKE_CXX_STANDARD_REQUIRED ON)
if(NOT TARGET idempotency::idempotency)
  find_package(idempotency REQUIRED)
  include(${idempotency_DIR}/require_library.cmake)
endif()
find_package(OpenSSL REQUIRED)
find_package(Threads REQUIRED)
find_package(CLI11 REQUIRED)
find_package(nlohmann_json REQUIRED)
idempotency_require_library(httplib httplib::httplib cpp-httplib)
idempotency_require_library(prometheus-cpp prometheus-cpp::core prometheus-cpp-core)

# As objects, the sources compile while the library is still being built.
add_library(orders_objects OBJECT main.cpp routes.cpp batch.cpp httplib_server.cpp orders.cpp demo_behaviour.cpp)
set_target_properties(orders_objects PROPERTIES OPTIMIZE_DEPENDENCIES ON)
target_link_libraries(orders_objects PUBLIC idempotency::idempotency httplib::httplib prometheus-cpp::core
  CLI11::CLI11 OpenSSL::Crypto nlohmann_json::nlohmann_json Threads::Threads)
add_executable(orders_server)
target_link_libraries(orders_server PRIVATE orders_objects)

# make demo and make test go without it, because Boost takes long to install and to compile.
option(ORDERS_BEAST "offer --http beast" ON)
if(ORDERS_BEAST)
  find_package(Boost REQUIRED)
  target_sources(orders_objects PRIVATE beast_server.cpp)
  # Not Boost::headers, whose definitions would make all sources compile again when this option changes.
  target_include_directories(orders_objects SYSTEM PRIVATE ${Boost_INCLUDE_DIRS})
else()
  target_sources(orders_objects PRIVATE without_beast.cpp)
endif()
set_source_files_properties(beast_server.cpp without_beast.cpp PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)
