#!/usr/bin/env bash
# For systems without apt: looks for the programs and libraries that these Debian packages stand for, and names each one that is not there.
# Called by packages.sh. The exit status is 1 if something is missing.
set -euo pipefail

pg_config=${PG_CONFIG:-pg_config}
status=0
need() { # NAME COMMAND...
  "${@:2}" >/dev/null 2>&1 || { echo "missing: $1 (in Debian: $package)" >&2 && status=1; }
}
program() { need "the program $1" command -v "$1"; }
library() { need "the library $1 with its headers" pkg-config --exists "$1"; }
python_module() { need "the Python module $1" python3 -c "import $1"; }
has_header() { "${CXX:-c++}" -E -x c++ - <<<"#include <$1>"; }
server_has() { [ -e "$("$pg_config" "$1")/$2" ]; } # OPTION-OF-PG_CONFIG FILE
server_file() { need "$1" server_has "${@:2}"; }   # NAME OPTION-OF-PG_CONFIG FILE

for package in "$@"; do
  case $package in
    g++ | build-essential) program "${CXX:-c++}" ;;
    postgresql-client) program psql ;;
    postgresql-VERSION) server_file "a PostgreSQL server that $pg_config describes" --bindir initdb ;;
    postgresql-server-dev-VERSION) server_file 'the headers of that server' --includedir-server postgres.h ;;
    postgresql-VERSION-cron) server_file 'the extension pg_cron' --sharedir extension/pg_cron.control ;;
    libboost-dev) need 'the headers of Boost' has_header boost/version.hpp ;;
    libcli11-dev) library CLI11 ;;
    libpistache-dev) library libpistache ;;
    libpq-dev) library libpq ;;
    libssl-dev) library libcrypto ;;
    nlohmann-json3-dev) library nlohmann_json ;;
    prometheus-cpp-dev) library prometheus-cpp-core ;;
    lib*-dev) name=${package#lib} && library "${name%-dev}" ;;
    python3-python-multipart) python_module multipart ;;
    python3-djangorestframework) python_module rest_framework ;;
    python3-*) name=${package#python3-} && python_module "${name//-/_}" ;;
    ruby-*) need "the gem ${package#ruby-}" gem list --installed --exact "${package#ruby-}" ;;
    graphviz) program dot ;;
    nodejs) program node ;;
    *) program "$package" ;;
  esac
done
[ "$status" = 0 ] || echo 'This system has no apt-get. Install these with its own package manager, and run the command again.' >&2
exit "$status"
