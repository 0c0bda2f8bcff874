#!/usr/bin/env bash
# Runs the services in tests/formats/FORMAT on the current code, and writes their first responses
# and the rows that they stored into FOLDER.
#
# A stored key has to replay in every later release. Our other tests cannot prove that, because they
# store their keys with today's code. So each format of docs/formats.md has a folder with its rows,
# which make check-upgrade loads into each release, updates, and sends the requests again. Never
# change rows.sql or responses. If a key does not replay, correct the product.
#
# A release needs a new folder if it stores rows that the last one would have written differently,
# or not at all. Copy requests.sh and the three services from another folder, and make them store
# the new rows. The services may follow later changes of a package's interface. The tests call the
# function requests with "down" for the first requests, where a handler may fail half way, and with
# "up" for the retries. finished_the_rest then checks that the retries have finished the failed
# requests, and repeated no other write.
#
# Run make extension and this script, with the new folder as FOLDER. Then add it to format_of in
# tests/operations/upgrade/lib.sh, describe it in docs/formats.md, and teach it to reader_test.py.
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
