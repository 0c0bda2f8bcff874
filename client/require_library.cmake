# Finds a library that one system describes with a CMake package, and another one only for pkg-config. Debian has no CMake
# package for cpp-httplib, and its package for prometheus-cpp needs libraries that we do not use.
# Included by CMakeLists.txt, and installed for the orders server, which also builds by itself.

# Provides the imported TARGET, from the CMake package PACKAGE or else from pkg-config's MODULE.
function(idempotency_require_library package target module)
  if(NOT TARGET ${target})
    find_package(${package} CONFIG QUIET)
  endif()
  if(TARGET ${target})
    return()
  endif()
  find_package(PkgConfig QUIET)
  if(PKG_CONFIG_FOUND)
    pkg_check_modules(${module} QUIET IMPORTED_TARGET ${module})
  endif()
  if(NOT TARGET PkgConfig::${module})
    message(FATAL_ERROR "Found neither the CMake package ${package} nor ${module}.pc. "
      "Install that library, or add its prefix to CMAKE_PREFIX_PATH.")
  endif()
  add_library(${target} ALIAS PkgConfig::${module})
endfunction()
