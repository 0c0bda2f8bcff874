#!/usr/bin/env bash
# Records a history of each client, and checks it. Prints counts, then a line per history.
# A history is a file with every request and response, while the servers around them failed. record.py records it, and
# judge.py decides whether a correct library could have produced it.
#
#   HISTORIES_SECONDS  the least time that each client runs. It goes on until each kind of fault has happened.
#   HISTORIES          a folder that keeps each client's history and counts, and their sums in table.md
#   WAYS               the clients, or all. The default is "cpp own_node at_most_once".
#                      One transaction: sql portable cpp cpp_sealed libpqxx node fastify hono python django fastapi rails go_atomic
#                      Own commits: own_node own_django own_rails own_libpqxx
#                      Marking first: at_most_once at_most_once_go at_most_once_java
. "$(dirname "$0")/../support/lib.sh"
. tests/conformance/apps/services.sh
. tests/libpqxx/compile.sh
install_python_packages

histories=$(realpath -m "${HISTORIES:-$work/histories}")
mkdir -p "$histories"
export PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=tests/conformance/protocol:tests/support PGPORT=5432 PGUSER=postgres PGDATABASE=postgres

record() { # WAY [COMMAND...]: on servers of its own
  local folder=$work/$1 conninfo command=("${@:2}") options=() proxy port cluster
  mkdir "$folder"
  chmod 755 "$folder"
  conninfo=$(tests/support/cluster.sh start "$folder/p" -c shared_buffers=64MB)
  ln -s "$folder/p" "$folder/db"
  if [[ $1 == portable || $1 == *_broken* ]]; then migrations/migrate portable "$conninfo"; else migrations/migrate up "$conninfo"; fi >/dev/null
  psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --dbname "$conninfo" --file client/examples/orders/schema.sql \
    --command "INSERT INTO principals VALUES ('01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa')"
  [[ $1 != *_broken ]] || sql "$conninfo" "$mark_that_does_nothing" "$claim_that_never_marks"
  [ "$1" != own_broken_resolve ] || sql "$conninfo" "$resolve_that_overwrites"
  # The proxy cuts and silences connections. It complains whenever the server is down.
  PGHOST=$folder/db start_protocol_proxy 2>"$folder/proxy.log"
  proxy=$!
  [[ $# == 1 || $1 == *_broken* ]] || options=(--proxy "$port")
  [[ $1 != *_atomic ]] || options+=(--without-steps)
  if [[ $1 == own_* || $1 == at_most_once* ]]; then
    sql "$conninfo" "SELECT idempotency_configure('takeover_after', '1s'), idempotency_configure('wait_timeout', '200ms')" >/dev/null
    command=(env PGHOST=127.0.0.1 PGPORT="$port" "${command[@]}") options+=(--own-commits)
    [[ $1 == own_* ]] || options+=(--marks-first)
    [[ $1 == *_broken ]] || options+=(--operator) # without marks, the operator would wait for a case in vain
  fi
  PGHOST=$folder/db python3 tests/histories/record.py "${options[@]}" "$histories/$1.jsonl" "${HISTORIES_SECONDS:-1}" "$folder" "${command[@]}" |
    tee "$histories/$1.txt" || not_ok "$1 was recorded"
  kill "$proxy"
  for cluster in "$folder"/*/bindir; do [ ! -e "$cluster" ] || tests/support/cluster.sh stop "${cluster%/bindir}" || not_ok 'no crash in the server log'; done
}
history() { # WAY [COMMAND...]
  record "$@"
  test_that "$1: no key has two effects, and all responses make sense" tests/histories/judge.py "$histories/$1.jsonl"
  counts+=("$histories/$1.txt")
  case $1 in
    own_*) with_own_commits=$1 ;;
    at_most_once*) marking_first=$1 ;;
    *) in_one_transaction=$1 ;;
  esac
}
# A database that forgets the mark. A retry then overtakes the slow handler, and both write.
mark_that_does_nothing='CREATE OR REPLACE FUNCTION idempotency_mark(principal_id uuid, key uuid, attempt uuid, always boolean DEFAULT false)
  RETURNS boolean RETURN true'
claim_that_never_marks="DO \$\$ BEGIN EXECUTE replace(pg_get_functiondef('idempotency_claim'::regproc), 'IF marks_first', 'IF false'); END \$\$"
history_with_duplicates() { # WAY COMMAND...
  local file=$work/$1.jsonl key
  histories=$work record "$@"
  key=$(grep --max-count=1 '"effects": .*,' "$file" | cut -d '"' -f 4) || true
  test_that "$1: a duplicate write is found" ends_with 1 "${key:-no key has two effects}" tests/histories/judge.py "$file"
}
# An idempotency_resolve that also takes a completed key.
resolve_that_overwrites="DO \$\$ BEGIN EXECUTE replace(pg_get_functiondef('idempotency_resolve'::regproc),
  'IF refusal IS NOT NULL', 'IF refusal IS NOT NULL AND (held.state IN (''finished'', ''settled'')) IS NOT TRUE'); END \$\$"
history_with_overwritten_responses() {
  choose_service express 64
  histories=$work record own_broken_resolve "${service[@]}"
  test_that 'a resolve that overwrites a completed key is found' ends_with 1 settled tests/histories/judge.py "$work/own_broken_resolve.jsonl"
}

of_service() { # WAY SERVICE
  choose_service "$2" 64
  history "$1" "${service[@]}"
}

every_way='sql portable cpp cpp_sealed node python rails libpqxx fastify hono django fastapi'
every_way+=' own_broken own_broken_resolve own_node own_django own_rails own_libpqxx at_most_once at_most_once_broken'
every_way+=' at_most_once_go at_most_once_java go_atomic'
if all_combinations; then ways=${WAYS:-all}; else ways=${WAYS:-cpp own_node at_most_once}; fi
in_one_transaction='' with_own_commits='' marking_first='' counts=()
for way in ${ways/#all/$every_way}; do
  case $way in
    sql | portable) history "$way" ;;
    cpp | at_most_once) history "$way" "$build/tests/stage_service" '' ;;
    cpp_sealed) history "$way" env SEALED=1 "$build/tests/stage_service" '' ;;
    libpqxx | own_libpqxx)
      [ -e "$work/service" ] || compile_with_libpqxx tests/libpqxx/service.cpp "$work/service"
      history "$way" "$work/service" ''
      ;;
    node | own_node) of_service "$way" express ;;
    python) of_service python flask ;;
    fastify | hono | django | own_django | fastapi | rails | own_rails | go_atomic) of_service "$way" "${way#own_}" ;;
    at_most_once_go | at_most_once_java) of_service "$way" "${way##*_}" ;;
    own_broken)
      choose_service express 64
      history_with_duplicates "$way" "${service[@]}"
      ;;
    own_broken_resolve) history_with_overwritten_responses ;;
    at_most_once_broken) history_with_duplicates "$way" "$build/tests/stage_service" '' ;;
    *) echo "there is no client $way: $every_way, or all" >&2 && exit 2 ;;
  esac
done
tests/histories/table.py "${counts[@]}" >"$histories/table.md"
for way in $in_one_transaction $with_own_commits $marking_first; do tests/histories/planted.py "$histories/$way.jsonl" || failed=1; done

# A file that proves nothing must not pass.
judge_says() { ends_with "$1" "$2" tests/histories/judge.py <(printf '%s' "$3"); } # STATUS PATTERN HISTORY
request='{"key": "a", "sent": 1, "received": 2, "body": "", "status": 502, "response": "<h1>Bad Gateway</h1>", "replay": false}'
test_that 'an empty file is refused' judge_says 2 'no request' ''
test_that 'a history without its end is refused' judge_says 2 'no line with the effects' "$request"
test_that 'another file is refused' judge_says 2 usage 'key,status'
test_that 'an effect that nobody asked for is found' judge_says 1 '"b"' "$request"$'\n{"key": "a", "effects": []}\n{"key": "b", "effects": ["1"]}'
test_that 'an error page leaves the outcome open' judge_says 0 '^ok' "$request"$'\r\n{"key": "a", "effects": ["1"]}\r\n\r\n'
probes() { # STATUS RECEIVED
  local key
  for key in {1..20}; do
    echo "{\"key\": \"$key\", \"probes_since\": 0, \"sent\": 1, \"received\": $2, \"body\": \"\", \"status\": $1, \"response\": \"\", \"replay\": false}"
    echo "{\"key\": \"$key\", \"effects\": []}"
  done
}
test_that 'a service that recovers from a failover passes' judge_says 0 '^ok' "$(probes 201 2)"
test_that 'a service that stays unavailable is found' judge_says 1 '^not ok' "$(probes 503 2)"
test_that 'a service that recovers late is found' judge_says 1 '^not ok' "$(probes 201 959)"
step() { # SENT RECEIVED BODY STATUS RESPONSE
  printf '{"key": "a", "steps": true, "sent": %s, "received": %s, "body": "%s", "status": %s, "response": "%s", "replay": false}\n' "$@"
}
order=01890a5d-ac96-7b7c-8f89-37c3d0a6c001
rest=$(step 3 4 other 422 '{\"code\": \"idempotency_key_reuse\"}' && step 5 6 first 201 $order && echo "{\"key\": \"a\", \"effects\": [\"$order\"]}")
test_that 'a request in steps binds its key before the response' judge_says 0 '^ok' "$(step 1 2 first 503 '')"$'\n'"$rest"
test_that 'a key that nobody has bound refuses no body' judge_says 1 '^not ok' "$rest"
died_before_its_write() { # MEMBERS
  printf '{"key": "a", %s, "sent": %s, "received": %s, "body": "", "status": %s, "response": "%s", "replay": false}\n' \
    "$1" 1 2 null '' "$1" 3 4 409 '{\"code\": \"outcome_unknown\"}'
  echo '{"key": "a", "effects": []}'
}
test_that 'an unknown outcome needs an effect' judge_says 1 '^not ok' "$(died_before_its_write '"own_commits": true')"
test_that 'an unknown outcome needs no effect after an early mark' \
  judge_says 0 '^ok' "$(died_before_its_write '"own_commits": true, "marks_first": true')"
retry_after_a_lost_write() { # STATUS RESPONSE REPLAY EFFECTS
  printf '{"key": "a", "own_commits": true, %s "sent": %s, "received": %s, "body": "", "status": %s, "response": "%s", "replay": %s}\n' \
    '"write_is_lost": true,' 1 2 null '' false '' 3 4 "${@:1:3}"
  echo "{\"key\": \"a\", \"effects\": [$4]}"
}
test_that 'a lost write has an unknown outcome' judge_says 0 '^ok' "$(retry_after_a_lost_write 409 '{\"code\": \"outcome_unknown\"}' false '')"
test_that 'the replay of a lost write is found' judge_says 1 '^not ok' "$(retry_after_a_lost_write 201 $order true '')"
test_that 'a second run after a lost write is found' judge_says 1 '^not ok' "$(retry_after_a_lost_write 201 $order false "\"$order\"")"
refused_and_then_run() { # STATUS: of the earlier request with another body
  printf '{"key": "a", "own_commits": true, "marks_first": true, "sent": %s, "received": %s, "body": "%s", "status": %s, "response": "%s", "replay": false}\n' \
    1 4 other "$1" '' 2 3 first 422 '{\"code\": \"idempotency_key_reuse\"}' 5 6 first 201 $order
  echo "{\"key\": \"a\", \"effects\": [\"$order\"]}"
}
test_that 'an early mark without a reply binds the key only for a while' judge_says 0 '^ok' "$(refused_and_then_run 503)"
test_that 'any other early mark binds the key for good' judge_says 1 '^not ok' "$(refused_and_then_run 500)"
unknown_and_then_run() { # STATUS: of the first request
  printf '{"key": "a", "own_commits": true, "marks_first": true, "sent": %s, "received": %s, "body": "", "status": %s, "response": "%s", "replay": false}\n' \
    1 2 "$1" '' 3 4 409 '{\"code\": \"outcome_unknown\"}' 5 6 201 $order
  echo "{\"key\": \"a\", \"effects\": [\"$order\"]}"
}
test_that 'an early mark without a reply is an unknown outcome until it is freed' judge_says 0 '^ok' "$(unknown_and_then_run 503)"
test_that 'the unknown outcome of a failed handler stays' judge_says 1 '^not ok' "$(unknown_and_then_run 500)"
test_that 'the unknown outcome of a killed service stays' judge_says 1 '^not ok' "$(unknown_and_then_run null)"
after_a_lost_mark() { # (SENT RECEIVED BODY STATUS RESPONSE REPLAY)...
  printf '{"key": "a", "own_commits": true, "marks_first": true, "sent": %s, "received": %s, "body": "%s", "status": %s, "response": "%s", "replay": %s}\n' \
    1 2 first 503 '' false "$@"
}
test_that 'a lost mark does not refuse its own body' judge_says 1 '^not ok' "$(
  after_a_lost_mark 3 4 first 409 '{\"code\": \"outcome_unknown\"}' false 5 6 first 422 '{\"code\": \"idempotency_key_reuse\"}' false
  echo '{"key": "a", "effects": []}'
)"
test_that 'a lost mark that was resolved is not freed' judge_says 1 '^not ok' "$(
  after_a_lost_mark 3 8 other 201 $order false 6 7 first 200 paid true
  echo '{"key": "a", "operator": "resolve", "sent": 4, "received": 5, "done": true, "status": 200, "response": "paid"}'
  echo "{\"key\": \"a\", \"effects\": [\"$order\"]}"
)"
two_runs_and_a_release() { # DONE
  printf '{"key": "a", "own_commits": true, "sent": %s, "received": %s, "body": "", "status": %s, "response": "%s", "replay": false}\n' \
    1 2 500 '{\"code\": \"demo_status_after_write\"}' 5 6 201 $order
  echo "{\"key\": \"a\", \"operator\": \"release\", \"sent\": 3, \"received\": 4, \"done\": $1}"
  echo "{\"key\": \"a\", \"effects\": [\"1\", \"$order\"]}"
}
test_that 'a release without a reply allows a second effect' judge_says 0 '^ok' "$(two_runs_and_a_release null)"
test_that 'a refused release allows none' judge_says 1 '^not ok' "$(two_runs_and_a_release false)"
resolved_beside_its_handler() { # DONE
  printf '{"key": "a", "own_commits": true, "sent": %s, "received": %s, "body": "", "status": %s, "response": "%s", "replay": %s}\n' \
    1 4 409 '{\"code\": \"request_in_progress\"}' false 5 6 200 paid true
  echo "{\"key\": \"a\", \"operator\": \"resolve\", \"sent\": 2, \"received\": 3, \"done\": $1, \"status\": 200, \"response\": \"paid\"}"
  echo '{"key": "a", "effects": ["1"]}'
}
test_that 'a resolve without a reply can overrule a live handler' judge_says 0 '^ok' "$(resolved_beside_its_handler null)"
test_that 'the replay of a refused resolve is found' judge_says 1 '^not ok' "$(resolved_beside_its_handler false)"
