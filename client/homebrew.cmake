# Lets CMake find libpq and OpenSSL in Homebrew, which keeps them in folders of their own. Your CMAKE_PREFIX_PATH comes first.
# Included by CMakeLists.txt, and by the installed package.
if(APPLE)
  find_program(IDEMPOTENCY_BREW brew)
  if(IDEMPOTENCY_BREW)
    execute_process(COMMAND "${IDEMPOTENCY_BREW}" --prefix OUTPUT_VARIABLE idempotency_homebrew OUTPUT_STRIP_TRAILING_WHITESPACE)
    list(APPEND CMAKE_PREFIX_PATH "${idempotency_homebrew}/opt/libpq" "${idempotency_homebrew}/opt/openssl@3" "${idempotency_homebrew}")
  endif()
endif()
