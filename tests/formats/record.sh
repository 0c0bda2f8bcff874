#!/usr/bin/env bash
# Runs the services in tests/formats/FORMAT on the current code, and writes their first responses
# and the rows that they stored into FOLDER. README.md says when to call it.
#
#   record.sh FORMAT FOLDER
if [ $# != 2 ] || [ ! -e "$(dirname "$0")/$1/requests.sh" ] || [ ! -d "$2" ]; then
  sed -n 's/^#   /usage: /p' "$0" >&2
  exit 2
fi
folder=$(realpath "$2")
. "$(dirname "$0")/../support/lib.sh"
. tests/formats/lib.sh

# The keys must not have expired when a test loads them, so the script gives them a new day.
rows_as_a_script() { # DATABASE
  local table
  echo "-- The rows that the services in this folder stored. Only their end of life is changed."
  for table in principals effects idempotency_keys; do
    echo "COPY $table FROM stdin;"
    sql "$1" "COPY $table TO stdout"
    echo '\.'
  done
  cat <<'SQL'
SELECT setval('effects_id_seq', max(id)) FROM effects;
UPDATE idempotency_keys SET expires_at = now() + '1 day';
UPDATE idempotency_keys SET response_body = response_body || jsonb_build_object('expires_at', expires_at, 'keep_until', expires_at)
WHERE state = 'in_progress';
SQL
}

start_server
new_database shop migrations
create_effects shop
use_packages "$PWD/client"
use_services "$1"
with_each_service shop requests down >"$work/responses"
rows_as_a_script shop >"$work/rows.sql"
cp "$work/responses" "$work/rows.sql" "$folder"
