#!/usr/bin/env bash
# Takes earlier releases from git, for the tests of updates. releases.txt has their commits.
#
#   release.sh versions                         prints the number of each release
#   release.sh unpack VERSION FOLDER [PATH...]  writes the files of a release into FOLDER
#   release.sh portable VERSION                 prints a psql script with its SQL-only installation
#   release.sh extension VERSION                prints one with its tables and its extension, which needs offer
#   release.sh offer CLUSTER                    lets that server of cluster.sh create each version of the extension
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
releases=$root/tests/support/releases.txt

usage() {
  sed -n 's/^#   /usage: /p' "$0" >&2
  exit 2
}

commit_of() { # VERSION
  sed -n "s/^${1/./\\.} //p" "$releases" | grep . || { echo "there is no release $1" >&2 && return 2; }
}

unpack() { # VERSION FOLDER [PATH...]
  local commit
  commit=$(commit_of "$1")
  mkdir -p "$2"
  git -C "$root" archive "$commit" "${@:3}" | tar -xof - -C "$2"
}

portable() { # VERSION
  local commit migration
  commit=$(commit_of "$1")
  case $1 in
    1.0 | 1.2) # these have no schema.sql
      for migration in 00001_principals 00002_idempotency_keys; do
        git -C "$root" show "$commit:migrations/$migration.sql" | sed '/+goose Down/,$d'
      done
      git -C "$root" show "$commit:sql/portable.sql"
      [ "$1" = 1.0 ] || git -C "$root" show "$commit":sql/portable_{http,fingerprint}.sql
      git -C "$root" show "$commit:migrations/00003_functions.sql" | sed '/^CREATE EXTENSION/d; /+goose Down/,$d'
      ;;
    *) git -C "$root" show "$commit:client/node/schema.sql" ;;
  esac
}

extension() { # VERSION
  local commit migration
  commit=$(commit_of "$1")
  for migration in 00001_principals 00002_idempotency_keys 00003_functions; do
    git -C "$root" show "$commit:migrations/$migration.sql" |
      sed "/+goose Down/,\$d; s/^CREATE EXTENSION .*/CREATE EXTENSION pg_idempotency VERSION '$1';/"
  done
  [[ $1 == 1.[02] ]] || echo 'SELECT idempotency_install();'
}

# The scripts of earlier versions stay on a user's server too, because make install removes nothing.
# 1.11 has those of all versions up to itself, and each later release makes its own.
offer() { # CLUSTER
  local scripts version
  scripts=$1/root$("${PG_CONFIG:-pg_config}" --sharedir)/extension
  git -C "$root" archive "$(commit_of 1.11):sql/released" '*.sql' | tar -xof - -C "$scripts"
  while read -r version _; do
    [[ $version != 1.* && ! -e $scripts/pg_idempotency--$version.sql ]] || continue
    unpack "$version" "$1/releases/$version" sql
    bash "$1/releases/$version/sql/script.sh" extension >"$scripts/pg_idempotency--$version.sql"
  done <"$releases"
}

case ${1:-}:$# in
  versions:1) cut -d ' ' -f 1 "$releases" ;;
  unpack:[12]) usage ;;
  unpack:*) unpack "${@:2}" ;;
  portable:2 | extension:2 | offer:2) "$1" "$2" ;;
  *) usage ;;
esac
