#!/usr/bin/env bash
# Compiles a module for the server of PG_CONFIG, and prints its path.
# Usage: module.sh SOURCE FOLDER
set -euo pipefail

module=$2/$(basename "$1" .cpp).so
options=(-std=c++23 -shared -fPIC -isystem "$("${PG_CONFIG:-pg_config}" --includedir-server)")
options+=(-idirafter "$(dirname "$0")/../../extension/pg/fallback")
[[ $OSTYPE != darwin* ]] || options+=(-undefined dynamic_lookup)
"${CXX:-c++}" "${options[@]}" -o "$module" "$1"
echo "$module"
