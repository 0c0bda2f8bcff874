#!/usr/bin/env bash
# Prints the script of one installation, from the files that the file order lists. Each CREATE
# becomes CREATE OR REPLACE, so the same script also updates from every earlier version, and a
# function keeps its owner, its grants, and the views and policies that depend on it.
#
#   script.sh extension|portable
set -euo pipefail

case $* in
  extension) other=portable ;;
  portable) other=extension ;;
  *) sed -n 's/^#   /usage: /p' "$0" >&2 && exit 2 ;;
esac
cd "$(dirname "$0")"

name_statuses=$(sed -nE 's,^#define ([A-Z_]+) ([0-9]+)$,s/@\1@/\2/g,p' statuses.h)
grep '\.sql$' order | grep -v "^$other/" | xargs cat |
  sed -E -e 's/^CREATE (FUNCTION|PROCEDURE|VIEW) /CREATE OR REPLACE \1 /' -e "$name_statuses"
