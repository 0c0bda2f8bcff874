#!/usr/bin/env bash
# Counts the commands that the coordinator sends to its workers for requests to the Express service, and tests how they commit.
# Prints a line per test, and then the table for the manual.
. "$(dirname "$0")/../../support/lib.sh"
. tests/operations/citus/cluster.sh

start_citus
new_citus_database shop
distribute_keys dbname=shop >/dev/null
sql shop 'CREATE ROLE service LOGIN' "SELECT FROM idempotency_grant('service')" \
  'ALTER ROLE service SET citus.log_remote_commands = on' 'ALTER ROLE service SET log_min_messages = notice' \
  "SELECT idempotency_configure('key_format', 'text')" \
  'CREATE TABLE orders (owner uuid, id uuid DEFAULT gen_random_uuid())' 'GRANT ALL ON orders TO service' \
  "SELECT create_distributed_table('orders', 'owner', colocate_with => 'idempotency_keys')" >/dev/null
install_node_services >/dev/null
start_http_server env PGUSER=service PGDATABASE=shop node "$work/apps/express/protocol_express.mjs"

# The handlers, as tests/conformance/protocol/README.md describes them.
write() { # OWNER
  printf '{"do": "query", "text": "%s", "actions": []}' "INSERT INTO orders (owner) VALUES ('$1') RETURNING id::text"
}
step() { printf '{"do": "step", "text": "%s", "actions": [%s]}' "$1" "$(write "$2")"; } # NAME OWNER

# Sends a request, and prints "first" or "replay".
post() { # ROUTE ACTIONS KEY CURL-OPTION...
  local replay
  replay=$(curl --silent --show-error --fail --noproxy '*' --request POST --output "$work/body" --write-out '%header{idempotent-replay}' \
    --header "Script: {\"actions\": [$2], \"status\": 201, \"headers\": [[\"Content-Type\", \"application/json\"]], \"body\": null}" \
    --header "Idempotency-Key: $3" "${@:4}" "$url/$1") || return 1
  if [ "$replay" = true ]; then echo replay; else echo first; fi
}
gets() { [ "$(post "${@:2}")" = "$1" ]; } # first|replay ARGUMENT-OF-POST...

measure() { # NAME EXPECTED-COMMIT ARGUMENT-OF-POST...
  local log=$work/coordinator/log start commit
  start=$(wc -c <"$log")
  post "${@:3}" >/dev/null || not_ok "$1 succeeds"
  becomes 0 shop "SELECT count(*) FROM pg_stat_activity WHERE usename = 'service' AND state <> 'idle'"
  tail -c "+$((start + 1))" "$log" >"$work/logged"
  ! grep 'ERROR:' "$work/logged" || not_ok "$1 causes no error in the server"
  sed -n 's/.*NOTICE:  issuing //p' "$work/logged" >"$work/commands"
  case $(cat "$work/commands") in
    *'PREPARE TRANSACTION'*) commit='two phases' ;;
    *COMMIT$'\n'* | *COMMIT) commit='one phase' ;;
    *) commit=none ;;
  esac
  if [ "$commit" = "$2" ]; then ok "$1: commit: $2"; else not_ok "$1: commit: $2" && cat "$work/commands"; fi
  echo "# | $1 | $(wc -l <"$work/commands") | $commit |" >>"$work/table"
}

id_on() { # WORKER
  sql shop "SELECT id FROM (SELECT gen_random_uuid() FROM generate_series(1, 100)) AS ids (id)
    JOIN pg_dist_shard_placement ON shardid = get_shard_id_for_distribution_column('orders', id)
    WHERE nodeport = ${ports[$1]} LIMIT 1"
}
user=$(id_on worker1) new_user=$(id_on worker1) near_tenant=$(id_on worker1) tenant=$(id_on worker2)
guests=$(sql shop "SELECT idempotency_key('guests')")
members=$(sql shop "SELECT idempotency_key('guests', '$tenant')")
sql shop "INSERT INTO principals VALUES ('$user'), ('$tenant'), ('$guests'), ('$members')"
as_user=(--header "User: $user")
as_tenant=(--header "User: $tenant")
as_member_of=(--header "Tenant: $tenant" --header)

measure 'one write' 'one phase' plain "$(write "$user")" one "${as_user[@]}"
measure 'a replay' none plain "$(write "$user")" one "${as_user[@]}"
measure 'two steps' 'one phase' steps "$(step reserve "$user"), $(step charge "$user")" steps "${as_user[@]}"
measure 'one write with own commits' 'one phase' own "$(write "$user")" own "${as_user[@]}"
measure 'the first write of a new user' 'two phases' plain "$(write "$new_user")" new --header "User: $new_user"
measure 'a guest' 'one phase' plain "$(write "$guests")" guest --header 'Guest: cart'
measure 'by tenant, on the worker of the key' 'one phase' plain "$(write "$near_tenant")" near "${as_user[@]}"
measure 'by tenant, on another worker' 'two phases' plain "$(write "$tenant")" far "${as_user[@]}"
measure 'by tenant, with the tenant as the principal' 'one phase' plain "$(write "$tenant")" ann:1 "${as_tenant[@]}"
measure 'by tenant, with users as its guests' 'one phase' plain "$(write "$members")" 1 "${as_member_of[@]}" 'Guest: ann'

# With the tenant as the principal, the application puts the user in front of the key.
test_that 'a key with the user in it is replayed' gets replay plain '' ann:1 "${as_tenant[@]}"
test_that 'another user of the tenant does not share it' gets first plain '' bob:1 "${as_tenant[@]}"
form=(--data idempotency_key=2)
post plain '' ann:2 "${as_tenant[@]}" "${form[@]}" >/dev/null
test_that 'but users share the hidden field of a form, which takes precedence' gets replay plain '' bob:2 "${as_tenant[@]}" "${form[@]}"

# For guests, the server does that.
test_that 'the key of a guest of the tenant is replayed' gets replay plain '' 1 "${as_member_of[@]}" 'Guest: ann'
test_that 'another guest of the tenant does not share it' gets first plain '' 1 "${as_member_of[@]}" 'Guest: bob'
post plain '' '' "${as_member_of[@]}" 'Guest: ann' "${form[@]}" >/dev/null
test_that 'the hidden field of a guest is replayed' gets replay plain '' '' "${as_member_of[@]}" 'Guest: ann' "${form[@]}"
test_that 'guests do not share the hidden field either' gets first plain '' '' "${as_member_of[@]}" 'Guest: bob' "${form[@]}"

printf '# %s\n' '| Request | Commands to workers | Commit |' '| --- | --- | --- |'
cat "$work/table"
