# Runs the two halves of .ci/run side by side, for each pull request and each push to main.
name: check

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        goal: [check, check-parts]
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: debian:12
      # The tests kill servers, and an init process has to reap them.
      options: --init
    env:
      LANG: C.UTF-8
    steps:
      # make installs all other packages.
      - name: Install git and make
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends ca-certificates git make procps
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # The tests of updates take the earlier releases from their commits.
          fetch-depth: 0
      - run: tests/support/toolchains.sh cmake gcc go java node python
      - run: make ${{ matrix.goal }} WERROR=1

  # The README's two commands on other machines. Neither of these jobs has run yet.
  macos:
    runs-on: macos-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Install what docs/install.md names
        run: |
          brew install postgresql@17 openssl@3
          echo "$(brew --prefix postgresql@17)/bin" >>"$GITHUB_PATH"
          brew install boost cli11 cmake libpq nlohmann-json pkgconf yaml-cpp
          brew install coreutils cpp-httplib googletest prometheus-cpp
      - run: make demo
      - run: make test

  arm64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 45
    container:
      image: debian:12
      options: --init
    env:
      LANG: C.UTF-8
    steps:
      - name: Install make
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends ca-certificates make
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: tests/support/toolchains.sh cmake gcc
      - run: make demo
      - run: make test
