# Runs the groups of make check-all side by side, once a week and on request.
name: check-all

on:
  schedule:
    - cron: '17 2 * * 0'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        goal: [check, check-parts, check-release, check-slow]
    runs-on: ubuntu-latest
    timeout-minutes: 360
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
      - run: tests/support/toolchains.sh cmake gcc go java node python
      - run: make ${{ matrix.goal }} COMBINATIONS=all
