#!/usr/bin/env bash
# Tests of idempotency_schedule_cleanup: its schedules, its refusals and their hints. The server starts no job, so the tests type
# each job's command themselves.
. "$(dirname "$0")/../../support/lib.sh"

if [ ! -e "$("$pg_config" --pkglibdir)/pg_cron.so" ]; then
  not_ok 'this server has no pg_cron; run: make deps PACKAGES=postgresql-VERSION-cron'
  exit
fi
worker='dbname=postgres user=worker'

start_server -c cron.max_running_jobs=0
migrations/migrate up dbname=postgres >/dev/null
new_database app migrations
# Each installation in a schema of its own. The owner of managed may not read where pg_cron is.
sql postgres 'CREATE DATABASE apart' 'CREATE ROLE shop LOGIN' 'CREATE DATABASE managed OWNER shop'
migrations/migrate up dbname=apart --schema idempotency >/dev/null
migrations/migrate portable 'dbname=managed user=shop' --schema idempotency >/dev/null
for database in postgres app apart managed; do
  sql "$database" "SET search_path = public, idempotency;
    INSERT INTO principals (id) VALUES ('00000000-0000-7000-8000-000000000001');
    INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, expires_at)
    SELECT '00000000-0000-7000-8000-000000000001', gen_random_uuid(), 'orders.create', sha256('x'), now() + n * interval '1 hour'
    FROM generate_series(-10, 10) AS n WHERE n <> 0"
done
sql postgres 'CREATE ROLE workers' 'CREATE ROLE worker LOGIN IN ROLE workers' "SELECT idempotency_grant('workers', 'worker')" >/dev/null

# pg_cron is loaded, and lives in the database postgres.
test_that it_is_an_undefined_object refuses 'ERROR:  42704' postgres 'SELECT idempotency_schedule_cleanup()'
test_that the_hint_creates_pg_cron refuses 'CREATE EXTENSION pg_cron;' postgres 'SELECT idempotency_schedule_cleanup()'
sql postgres 'CREATE EXTENSION pg_cron'
test_that the_hint_names_the_database_of_pg_cron refuses 'its job in the database postgres.' app 'SELECT idempotency_schedule_cleanup()'
migrations/migrate portable dbname=app >/dev/null # so that one job runs the function in PL/pgSQL
# Of the 20 keys, the job has to delete the 10 that have expired.
job_cleans_up() { # ROLE DATABASE SCHEMA
  local command
  command=$(sql postgres "SELECT command FROM cron.job WHERE username = '$1' AND database = '$2'") &&
    sql "dbname=$2 user=$1" "$command" &&
    is '10|t' "$2" "SELECT count(*), bool_and(expires_at > now()) FROM $3.idempotency_keys"
}
schedules_as_hinted() { # ROLE DATABASE SCHEMA
  local job
  job=$(sql "dbname=$2 user=$1" "SET idempotency.cleanup_interval = '1min'; SELECT $3.idempotency_schedule_cleanup()" 2>&1 |
    sed -n 's/.*The schedule is \(.*\) and the command is \(.*\)[.]$/\1 \2/p') || true
  sql postgres "SELECT cron.schedule_in_database('$2', $job, '$2', '$1')" && job_cleans_up "$@"
}
sql postgres 'CREATE ROLE cleaner LOGIN'
for database in app apart; do
  sql "$database" 'SET search_path = public, idempotency' "SELECT idempotency_grant('cleaner', 'worker')" >/dev/null
done
test_that the_hint_works_for_another_database schedules_as_hinted cleaner app public
test_that the_hint_works_for_a_schema schedules_as_hinted cleaner apart idempotency
test_that the_hint_of_the_portable_functions_works schedules_as_hinted shop managed idempotency

test_that without_usage_on_schema_cron_the_hint_is_the_grant refuses 'grant it USAGE on that schema' "$worker" 'SELECT idempotency_schedule_cleanup()'
test_that it_is_a_missing_privilege refuses 'ERROR:  42501' "$worker" 'SELECT idempotency_schedule_cleanup()'
sql postgres 'GRANT USAGE ON SCHEMA cron TO workers'
test_that a_role_that_cannot_log_in_is_refused refuses 'ERROR:  55000: role "workers" cannot log in' postgres \
  'SET ROLE workers; SELECT idempotency_schedule_cleanup()'

schedule_is() { # INTERVAL SCHEDULE
  is "$2" "$worker" "DO \$\$ BEGIN SET LOCAL idempotency.cleanup_interval = '$1'; PERFORM idempotency_schedule_cleanup(); END \$\$" \
    "SELECT schedule FROM cron.job WHERE jobname = 'idempotency_cleanup'"
}
test_that the_default_is_five_minutes schedule_is 5min '*/5 * * * *'
test_that every_minute schedule_is 1min '*/1 * * * *'
test_that half_an_hour schedule_is 30min '*/30 * * * *'
test_that an_hour schedule_is 1h '0 */1 * * *'
test_that minutes_that_are_an_hour schedule_is 60min '0 */1 * * *'
test_that eight_hours schedule_is 8h '0 */8 * * *'
test_that a_day schedule_is 1d '0 0 * * *'
seconds=$(sql postgres "SELECT string_to_array(regexp_replace(extversion, '-.*', ''), '.')::integer[] >= '{1,5}' FROM pg_extension WHERE extname = 'pg_cron'")
if [ "$seconds" = t ]; then
  test_that half_a_minute schedule_is 30s '30 seconds'
  refused_intervals=(61s 90s 7min 45min 5h 23h)
else
  refused_intervals=(1s 59s 61s 90s 7min 45min 5h 23h)
fi
for interval in "${refused_intervals[@]}"; do
  test_that "${interval}_has_no_schedule" refuses 'ERROR:  22023: idempotency.cleanup_interval has no cron schedule' "$worker" \
    "SET idempotency.cleanup_interval = '$interval'; SELECT idempotency_schedule_cleanup()"
done

test_that scheduling_again_replaces_the_job is 1 "$worker" 'DO $$ BEGIN PERFORM idempotency_schedule_cleanup(); END $$' 'SELECT count(*) FROM cron.job'
sql postgres "UPDATE cron.job SET active = false, database = 'app' WHERE username = 'worker'"
test_that scheduling_again_switches_it_on_here is 't|postgres' "$worker" 'DO $$ BEGIN PERFORM idempotency_schedule_cleanup(); END $$' \
  "SELECT active, database FROM cron.job WHERE jobname = 'idempotency_cleanup'"
# The owner of the schema may have a procedure of the same name.
sql postgres "CREATE PROCEDURE idempotency_cleanup() LANGUAGE sql AS 'SELECT 1/0'"
sql "$worker" 'SELECT idempotency_schedule_cleanup()' >/dev/null
test_that the_job_calls_our_procedure job_cleans_up worker postgres public

migrations/migrate portable dbname=postgres >/dev/null
sql postgres "SELECT idempotency_configure('cleanup_interval', '10min')" >/dev/null
test_that the_portable_functions_schedule_it_too is '*/10 * * * *|CALL public.idempotency_cleanup(NULL::integer)' "$worker" \
  'DO $$ BEGIN PERFORM idempotency_schedule_cleanup(); END $$' "SELECT schedule, command FROM cron.job WHERE jobname = 'idempotency_cleanup'"
