#!/usr/bin/env bash
# Servers that run 1.11, 1.10, 1.9, 1.8, 1.7, 1.6, 1.5, 1.4, 1.3, 1.2, 1.0 and a commit before it get this version: every stored key replays the same response, and requests go on. Prints a line
# per claim. The old versions come from git, and are compiled.
# from_source.sh COMMIT... starts only from these commits.
. "$(dirname "$0")/lib.sh"

# A server with the extension of another commit, built without optimisation.
start_old_server() { # COMMIT
  old=$work/$1
  mkdir -p "$old/tests/support"
  git archive "$1" extension client sql migrations | tar -x -C "$old"
  cp tests/support/cluster.sh "$old/tests/support"
  make -s -j "$(nproc)" -C "$old/extension" INSTRUMENT=-O0
  cluster=$work/${1:0:2}
  "$old/tests/support/cluster.sh" start "$cluster" >/dev/null
  export PGHOST=$cluster PGPORT=5432 PGUSER=postgres PGDATABASE=postgres
}
install_this_version() { make -s -C extension DESTDIR="$cluster/root" install >/dev/null; }
# The packages make this call since 1.3.
open_and_close="SELECT closed.next FROM idempotency_open($(request_of "$principal")) AS opened, idempotency_close(opened.claim, '{\"status\": 204}') AS closed"

# Turns every key into that of a handler with own commits which has written, and sends all requests again.
leaves_attempts_alone() { # DATABASE FIRST-STATUS-OR-NULL
  local effects
  effects=$(sql "$1" 'SELECT count(*) FROM effects')
  sql "$1" "UPDATE idempotency_keys SET state = 'in_progress', response_status = 101, resource_id = gen_random_uuid(),
    response_body = jsonb_build_object('first_status', $2), created_at = now()"
  with_each_service "$1" "requests_$release" up >"$work/refusals"
  ! grep -vE '^[^ ]+ [^ ]+ (409|422) ' "$work/refusals" && is "$effects" "$1" 'SELECT count(*) FROM effects'
}

# No row of principals stands for the guests of this tenant.
new_guest() { send 1 /orders --json '{"sku": "A-1"}' --header "Cart: first of $service" --header 'Tenant: new'; }
new_guests_replay() {
  with_each_service unlocked new_guest >"$work/retries"
  [ "$(grep -c ' 201 .* replay= ' "$work/new-guests")" = 3 ] && diff <(sed 's/ replay= / replay=true /' "$work/new-guests") "$work/retries"
}

# A pool keeps its sessions, which have loaded the old library or planned the old functions.
declare -A pooled
open_pooled_session() { # DATABASE
  local input
  exec {input}> >(exec psql --no-psqlrc --quiet --tuples-only --no-align --dbname "$1" >"$work/pooled-$1" 2>&1)
  pooled[$1]=$input
}
in_pooled_session() { # DATABASE SQL: prints what the session answers
  local mark=$SRANDOM
  echo "SELECT 'from $mark'; $2; SELECT 'to $mark';" >&"${pooled[$1]}"
  await_text "^to $mark\$" "$work/pooled-$1" >/dev/null
  sed "0,/^from $mark$/d; /^to $mark$/d" "$work/pooled-$1"
}
pooled_session_says() { diff <(echo "$1") <(in_pooled_session "$2" "$3"); } # EXPECTED DATABASE SQL
# One session claims a key with own commits, and an older one closes it.
two_versions_serve_one_request() { # DATABASE
  local request claim
  request="$(request_of "'both'") || jsonb_build_object('create_principal', false)"
  sql "$1" "INSERT INTO principals VALUES (idempotency_key('user', 'both'))"
  claim=$(sql "$1" "SELECT claim FROM idempotency_open($request || jsonb_build_object('attempt', gen_random_uuid()))")
  pooled_session_says stored "$1" "SELECT next FROM idempotency_close('$claim', '{\"status\": 204}')" &&
    is 'send|204' "$1" "SELECT next, status FROM idempotency_open($request)"
}
replay="SELECT outcome, response_status FROM idempotency_begin($principal, '$(key 1)', 'orders.create', sha256('x'))"

before_1_0=99940bd
declare -A services_of=([a5ab2e49]=1.8 [695ce701]=1.8 [b812986f]=1.8 [d16cb637]=1.8 [f4cc8dc6]=1.7 [b7ec617f]=1.5 [d577f8f5]=1.5 [24e096da]=1.4 [2a03edb]=1.3 [19745f7]=1.2)
services_since() { [ -n "$services" ] && [ "${services#1.}" -ge "$1" ]; } # MINOR-VERSION
[ $# != 0 ] || set -- a5ab2e49 695ce701 b812986f d16cb637 f4cc8dc6 b7ec617f d577f8f5 24e096da 2a03edb 19745f7 66b7b13 $before_1_0
for commit in "$@"; do
  services=${services_of[$commit]:-}
  start_old_server "$commit"
  sql postgres 'CREATE DATABASE fresh'
  for database in plain partitioned; do
    sql postgres "CREATE DATABASE $database"
    "$old/migrations/migrate" up "dbname=$database" >/dev/null
    # The extension of the older commit belongs to the application's migrations.
    [ "$commit" != $before_1_0 ] || sql "$database" 'CREATE EXTENSION IF NOT EXISTS pg_idempotency'
    [ "$database" = plain ] || "$old/migrations/migrate" up "dbname=$database" "$old/migrations/partitioned" >/dev/null
    store "$database"
  done
  if [ -n "$services" ]; then
    sql postgres 'CREATE DATABASE portable'
    "$old/migrations/migrate" portable dbname=portable >/dev/null
    store portable
    use_packages "$old/client"
    use_services "$services"
    for database in plain partitioned portable; do
      create_effects "$database"
      with_each_service "$database" "requests_$release" down >"$work/first-$database"
    done
  fi
  calls="BEGIN; $begin; ROLLBACK; $replay"
  ! services_since 3 || calls+="; BEGIN; $open_and_close; ROLLBACK; BEGIN; $add_a_user; ROLLBACK"
  pools=(plain ${services:+portable})
  for database in "${pools[@]}"; do
    open_pooled_session "$database"
    in_pooled_session "$database" "$calls" >"$work/answers-$database"
    test_that "$commit, $database: a pooled session replays" grep -x 'replay|201' "$work/answers-$database"
  done

  install_this_version
  migrations/migrate up dbname=fresh >/dev/null
  for database in plain partitioned; do
    if [ "$commit" != $before_1_0 ]; then
      test_that "$commit, $database: new sessions work before the update" begins "$database"
      test_that "$commit, $database: every key replays before the update" replays "$database"
    else
      test_that "$commit, $database: a function that has changed is refused, and the hint says what to type" refuses 'Run migrations/migrate up' "$database" \
        "SELECT idempotency_save_final($principal, '$(key 8)', 'a', sha256('x'), 422, '1')"
    fi
    if [ "$services" = 1.3 ]; then
      test_that "$commit, $database: own commits say what to type" refuses 'ALTER EXTENSION pg_idempotency UPDATE' "$database" \
        "SELECT idempotency_open($(request_of "$principal") || jsonb_build_object('attempt', gen_random_uuid()))"
    fi
    test_that "$commit, $database: migrate up" update "$database"
    test_that "$commit, $database: every key replays the same response" replays "$database"
    test_that "$commit, $database: the application may go on" begins "$database" 'SET ROLE idempotency_app'
    test_that "$commit, $database: the functions are those of a new database" is_like fresh "$database"
    test_that "$commit, $database: the cleanup works" sql "$database" 'SET client_min_messages = warning' 'CALL idempotency_cleanup()'
  done
  if [ -n "$services" ]; then
    test_that "$commit, portable: migrate up" update portable
    if [ "$services" = 1.3 ]; then
      sql postgres 'CREATE DATABASE unlocked TEMPLATE partitioned'
      drop_foreign_key unlocked
      test_that "$commit: its packages work without the foreign key" goes_on unlocked "$work/first-partitioned"
      with_each_service unlocked new_guest >"$work/new-guests"
    fi
    test_that "$commit: its packages work with the new database" goes_on partitioned "$work/first-partitioned"
    if [[ $services == 1.[23] ]]; then
      test_that "$commit: they run no handler beside own commits" leaves_attempts_alone partitioned NULL
      test_that "$commit: nor after an unknown outcome" leaves_attempts_alone partitioned 500
    fi
    use_packages "$PWD/client"
    for database in plain portable; do
      test_that "$commit, $database: redirects, forms and uploads replay, and steps go on" goes_on "$database" "$work/first-$database"
    done
    [ "$services" != 1.3 ] || test_that "$commit: the guests of its packages replay without the foreign key" new_guests_replay
  fi
  for database in "${pools[@]}"; do
    test_that "$commit, $database: a pooled session goes on" pooled_session_says "$(cat "$work/answers-$database")" "$database" "$calls"
    ! services_since 4 || test_that "$commit, $database: it closes the claim of a new session" two_versions_serve_one_request "$database"
  done
  if services_since 3; then
    migrations/migrate portable dbname=plain >/dev/null
    test_that "$commit: it goes on after a switch to the SQL-only installation" pooled_session_says "$(cat "$work/answers-plain")" plain "$calls"
  fi
  for database in "${pools[@]}"; do echo '\quit' >&"${pooled[$database]}"; done
done
