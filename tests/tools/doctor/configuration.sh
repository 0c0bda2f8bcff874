# Grants, policies and settings. Works on the database postgres, which is healthy before and after.
# Sourced by run.sh.
# shellcheck shell=bash

database=postgres
sql postgres 'CREATE ROLE api LOGIN' "SELECT FROM idempotency_grant('api')"
fault a_service_lacks_a_privilege critical grants 'api lacks DELETE on public.idempotency_keys' 'REVOKE DELETE ON idempotency_keys FROM api'
fault everybody_reads_a_column critical grants 'PUBLIC has SELECT on TABLE public.idempotency_keys' 'GRANT SELECT (response_body) ON idempotency_keys TO PUBLIC'
fault everybody_calls_a_function warning grants 'PUBLIC has EXECUTE on ROUTINE public.idempotency_stats' 'GRANT EXECUTE ON FUNCTION idempotency_stats TO PUBLIC'
test_that the_readers_are_listed ends_with 0 'ok  *grants .*besides superusers: api, postgres_cleaner2$' diagnose_only grants
sql postgres 'DROP OWNED BY api' 'DROP ROLE api'

# The role of the service has installed the SQL-only functions, as the packages do.
sql postgres 'CREATE ROLE service LOGIN' 'CREATE DATABASE of_the_service OWNER service'
database=of_the_service
migrations/migrate portable "$(role=service conninfo)" >/dev/null
finds_and_mends() { ends_with "$1" "$2" diagnose_only "$3" && mends "$3"; } # STATUS PATTERN CHECK
sql "$database" 'ALTER TABLE idempotency_keys ENABLE ROW LEVEL SECURITY' \
  "CREATE POLICY own_keys ON idempotency_keys USING (principal_id = nullif(current_setting('app.principal', true), '')::uuid)"
test_that policies_have_no_effect_on_the_owner ends_with 1 'warning  row_security .*no effect on service' diagnose_only row_security
sql "$database" "SELECT idempotency_configure('key_ttl', '7 days')" >/dev/null
test_that the_configured_ttl_is_shown ends_with 0 'ok  *settings .*key_ttl 7 days' diagnose_only settings
sql "$database" 'GRANT EXECUTE ON FUNCTION idempotency_delete_expired TO PUBLIC'
test_that everybody_deletes_expired_keys finds_and_mends 1 'warning  grants .*PUBLIC has EXECUTE on ROUTINE public.idempotency_delete_expired' grants
database=postgres
sql postgres 'DROP DATABASE of_the_service' 'DROP ROLE service'

sql postgres 'CREATE ROLE "the app"'
fault a_format_that_is_none_for_a_role critical settings 'set for ROLE "the app": .*"uuid4".* It must be auto, uuidv7, uuid or text' \
  "ALTER ROLE \"the app\" SET idempotency.key_format = 'uuid4'"
fault a_wrong_interval_stops_the_cleanup_only warning settings 'idempotency.cleanup_interval' \
  "ALTER ROLE \"the app\" SET idempotency.cleanup_interval = '2 days'"
sql postgres "ALTER DATABASE postgres SET idempotency.key_ttl = '36 hours'"
test_that a_value_that_people_write_is_fine is_ok settings
sql postgres 'ALTER DATABASE postgres RESET ALL'
sql postgres "SELECT FROM idempotency_key('x')" "ALTER SYSTEM SET idempotency.response_limit = 'a lot'" 'SELECT FROM pg_reload_conf()'
becomes 'a lot' postgres 'SHOW idempotency.response_limit'
test_that a_wrong_value_of_the_server ends_with 2 'in new sessions: invalid value for the setting idempotency.response_limit: "a lot". It must be a size' diagnose
sql postgres 'ALTER DATABASE postgres RESET ALL' "SELECT FROM idempotency_key('x')" 'ALTER SYSTEM RESET idempotency.response_limit' 'SELECT FROM pg_reload_conf()'

# Whether a commit survives, for the server as a whole and for those who write keys.
off() { # NAME STATUS TEXT CHECK: turns a setting of the server off, and on again
  sql postgres "ALTER SYSTEM SET $1 = off" 'SELECT pg_reload_conf()' >/dev/null
  becomes off postgres "SHOW $1"
  test_that "$1_is_off" ends_with "$2" "$3" diagnose_only "$4"
  sql postgres "ALTER SYSTEM SET $1 = on" 'SELECT pg_reload_conf()' >/dev/null
  becomes on postgres "SHOW $1"
}
off fsync 2 'critical durability .*fsync is off' durability
off full_page_writes 1 'warning  durability .*full_page_writes is off' durability
off synchronous_commit 1 'warning  durability .*synchronous_commit is off: a crash loses the last responses' durability
off autovacuum 1 'warning  vacuum .*autovacuum is off' vacuum
fault commits_of_the_database_do_not_wait warning durability 'synchronous_commit is off for DATABASE postgres' 'ALTER DATABASE postgres SET synchronous_commit = off'
sql postgres 'ALTER ROLE "the app" SET synchronous_commit = off'
test_that a_role_without_keys_may_do_that is_ok durability
fault commits_of_the_application_do_not_wait warning durability 'synchronous_commit is off for ROLE "the app"' "SELECT FROM idempotency_grant('\"the app\"')"
sql postgres 'DROP OWNED BY "the app"' 'DROP ROLE "the app"'

# Triggers.
fault deleted_principals_keep_their_keys warning triggers 'triggers of public.principals are disabled' 'ALTER TABLE principals DISABLE TRIGGER ALL'
sql postgres "CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'"
finding a_trigger_drops_keys warning triggers 'the trigger drops runs before a key is stored' \
  'CREATE TRIGGER drops BEFORE INSERT ON idempotency_keys FOR EACH ROW EXECUTE FUNCTION nothing()'
sql postgres 'DROP TRIGGER drops ON idempotency_keys' 'CREATE TRIGGER notes AFTER INSERT ON idempotency_keys FOR EACH ROW EXECUTE FUNCTION nothing()'
test_that a_trigger_that_runs_afterwards_is_no_fault is_ok triggers
sql postgres 'DROP FUNCTION nothing CASCADE'

# A plain monitoring role: what it may not see is unknown, and the grants that it asks for are enough.
sql postgres 'CREATE ROLE monitor LOGIN'
gets_there() {
  local check
  for check in version cleanup_job cleanup_job partitions expired open_cases unfinished secrets waiting multixacts; do types "$check"; done
  diagnose
}
role=monitor

test_that a_role_without_rights_is_told_what_it_lacks ends_with 3 'GRANT SELECT ON public.idempotency_waiting TO monitor;' diagnose
test_that it_gets_there_by_typing_what_it_says gets_there
test_that it_does_not_see_the_responses [ "$(sql postgres "SELECT has_column_privilege('monitor', 'idempotency_keys', 'response_body', 'SELECT')")" = f ]
sql postgres 'ALTER TABLE idempotency_keys ENABLE ROW LEVEL SECURITY'
test_that hidden_rows_are_unknown ends_with 3 'unknown  expired .*row-level security hides rows' diagnose_only expired
test_that hidden_rows_are_shown_by_what_it_says mends expired
sql postgres 'ALTER TABLE idempotency_keys DISABLE ROW LEVEL SECURITY'
sql postgres 'ALTER FUNCTION idempotency_stats RENAME TO stats' "CREATE FUNCTION idempotency_stats(OUT expired bigint, OUT earliest_expiry timestamptz)
  LANGUAGE sql AS 'SELECT NULL::bigint, NULL::timestamptz'"
test_that keys_that_were_not_counted_are_unknown ends_with 3 'unknown  expired .*could not be counted' diagnose_only expired
sql postgres 'DROP FUNCTION idempotency_stats' 'ALTER FUNCTION stats RENAME TO idempotency_stats'
database=shop
sql postgres 'REVOKE pg_monitor FROM monitor'
test_that it_finds_pg_cron_elsewhere_without_pg_monitor ends_with 0 'ok  *cleanup_job .*idempotency_cleanup shop' diagnose_only cleanup_job
sql postgres 'REVOKE CONNECT ON DATABASE postgres FROM PUBLIC'
test_that a_database_that_it_may_not_enter_is_unknown ends_with 3 'unknown  cleanup_job .*in the database postgres.*permission denied.*CONNECT' diagnose
sql postgres 'GRANT CONNECT ON DATABASE postgres TO PUBLIC'
database=apart
sql apart 'REVOKE USAGE ON SCHEMA "Key store" FROM PUBLIC'
test_that a_schema_that_it_may_not_use_is_unknown ends_with 3 'unknown  extension .*which this role may not use' diagnose
test_that it_may_use_it_by_typing_what_it_says mends extension
unset role
