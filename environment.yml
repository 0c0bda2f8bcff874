# Everything that make demo and make test need, for a machine without Debian's packages or without root.
name: pg_idempotency
channels:
  - conda-forge
  - nodefaults
dependencies:
  - cli11
  - cmake >=4.4
  - coreutils # for timeout, which macOS lacks
  - cpp-httplib
  - curl
  - sel(linux): gxx >=16
  - sel(osx): cxx-compiler
  - gmock
  - gtest
  - libboost-headers # for idempotency-verify, which make install adds
  - make
  - nlohmann_json
  - openssl
  - pkg-config
  - postgresql >=18 # an older build of conda-forge takes extensions only from its own folder
  - prometheus-cpp
  - python >=3.15
  - yaml-cpp
  - zlib
