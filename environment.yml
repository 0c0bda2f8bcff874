# Everything that make demo and make test need, for a machine without Debian's packages or without root.
name: pg_idempotency
channels:
  - conda-forge
  - nodefaults
dependencies:
  - cli11
  - cmake >=3.25
  - coreutils # for timeout, which macOS lacks
  - cpp-httplib
  - curl
  - cxx-compiler
  - gmock
  - gtest
  - libboost-headers # for idempotency-verify, which make install adds
  - make
  - nlohmann_json
  - openssl
  - pkg-config
  - postgresql >=18 # an older build of conda-forge takes extensions only from its own folder
  - prometheus-cpp
  - python
  - yaml-cpp
