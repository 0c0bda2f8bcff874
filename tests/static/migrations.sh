#!/usr/bin/env bash
# Keeps a merged migration from changing, and each one in a form that goose and migrate can run.
#
#   migrations.sh lock [FOLDER]   records the hashes of new migrations in migrations.sha256
#   migrations.sh lint [FOLDER]   checks their hashes, numbers and sections
set -euo pipefail
shopt -s nullglob

fail() {
  echo "migrations: $1" >&2
  exit 1
}

lock() {
  local path
  for path in *.sql */*.sql; do
    (
      cd "$(dirname "$path")"
      grep -qsF "  ${path##*/}" migrations.sha256 || sha256sum "${path##*/}" | tee -a migrations.sha256
    )
  done
}

check_hashes() { # FOLDER
  (cd "$1" && sha256sum -- *.sql </dev/null | diff migrations.sha256 -) ||
    fail 'restore each file that has changed, and lock a new one with: make migrations-lock'
}

check_form() { # PATH NUMBER
  [[ ${1##*/} =~ ^$(printf %05d "$2")_[a-z0-9_]+\.sql$ ]] ||
    fail "$1: the name must be the number $2 in five digits, an underscore and a name in lower case"
  [ "$(grep -E '^-- \+goose ' "$1" | grep -vE 'Statement(Begin|End)$')" = $'-- +goose Up\n-- +goose Down' ] ||
    fail "$1: it needs the lines '-- +goose Up' and '-- +goose Down', and has to run in a transaction"
}

lint() {
  local folder path count=0
  for folder in . */; do check_hashes "$folder"; done
  # The optional migrations in the subfolders continue the numbers.
  for path in $(printf '%s\n' ./*.sql */*.sql | sort -t / -k 2); do check_form "$path" $((++count)); done
  echo "$count migrations: hashes, numbers and sections are right"
}

case ${1:-}:$# in
  lock:[12] | lint:[12]) cd "${2:-$(dirname "$0")/../../migrations}" ;;
  *) sed -n 's/^#   /usage: /p' "$0" >&2 && exit 2 ;;
esac
"$1"
