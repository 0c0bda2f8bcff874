# Runs the parts of make check-all side by side, once a week and on request.
name: check-all

on:
  schedule:
    - cron: '17 2 * * 0'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  part:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: PostgreSQL 15
            part: check
          - name: PostgreSQL 16
            part: servers.16
          - name: PostgreSQL 17
            part: matrix.17 servers.17
          - name: PostgreSQL 18
            part: matrix.18 servers.18
          - name: PostgreSQL 19
            part: servers.19
          - name: Crashes, failovers and fuzzing
            part: job-faults
          - name: More frameworks and drivers
            part: job-clients
          - name: Sanitizers, coverage and static analysis
            part: job-analysis
          - name: Packages, toolchains and fresh machines
            part: job-systems
    runs-on: ubuntu-latest
    timeout-minutes: 300
    container:
      image: debian:12
      # An init process reaps the servers that the tests kill, and a chroot has to mount /proc.
      options: --init --privileged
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
      - run: make check-all PART='${{ matrix.part }}'
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: ${{ matrix.name }}
          path: build/results
