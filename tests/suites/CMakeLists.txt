# The test suites, as tests of CTest. This project compiles nothing, so it can say what a suite needs before that is
# installed. The Makefile configures it, provides those needs, and calls ctest.
cmake_minimum_required(VERSION 4.4)
project(suites LANGUAGES NONE)
enable_testing()

set(build ${CMAKE_BINARY_DIR}/..)
set(pytest python3 -B -m pytest --verbose)
set(rules tests/conformance/apps/run.sh) # runs the conformance rules against the services that it names

# Adds a suite to the group that is being read. make check-NAME runs it, and the suites NAME.PART too.
#
#   SECONDS   what it took on two CPUs that four suites shared. The long suites start first.
#   LIMIT     the seconds after which it counts as hanging, if that cannot be derived from SECONDS
#   BUILDS    the word extension, and targets of CMake in client or tests
#   INSTALLS  sets of tests/support/package_sets.txt. A target implies @cpp, and a set tests/requirements.txt.
#   RUNS      its command, in the project's root
function(suite name)
  cmake_parse_arguments(PARSE_ARGV 1 suite "" "SECONDS;LIMIT" "BUILDS;INSTALLS;RUNS")
  if(NOT suite_LIMIT)
    math(EXPR suite_LIMIT "900 + 5 * ${suite_SECONDS}") # enough for a slow machine that has to download its modules
  endif()
  add_test(NAME ${name} COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/supervise.sh ${suite_LIMIT} ${suite_RUNS}
    WORKING_DIRECTORY ${CMAKE_CURRENT_SOURCE_DIR}/../..)

  string(REGEX REPLACE "\\..*" "" family ${name})
  list(TRANSFORM suite_BUILDS PREPEND builds:)
  set_property(TEST ${name} PROPERTY LABELS ${group} ${name} ${family} ${suite_BUILDS} ${suite_INSTALLS})
  set_property(TEST ${name} PROPERTY COST ${suite_SECONDS})
endfunction()

foreach(group quick core parts release slow by_hand)
  include(${group}.cmake)
endforeach()
