# The migration and the doctor on Citus. Sourced by run.sh, with its cluster.
# shellcheck shell=bash disable=SC2154

tables="SELECT string_agg(table_name || ' ' || citus_table_type, ', ' ORDER BY table_name::text) FROM citus_tables"
foreign_keys="SELECT count(*) FROM pg_constraint WHERE conrelid = 'idempotency_keys'::regclass AND contype = 'f'"
distributes() { # DATABASE TABLES FOREIGN-KEYS
  ends_with 0 '^applied 00005' migrations/migrate up "dbname=$1" migrations/citus &&
    is "$2" "$1" "$tables" && is "$3" "$1" "$foreign_keys" &&
    ends_with 0 '^nothing to do' migrations/migrate up "dbname=$1" migrations/citus
}
takes_back() { # DATABASE TABLES FOREIGN-KEYS
  migrations/migrate down "dbname=$1" migrations/citus && is "$2" "$1" "$tables" && is "$3" "$1" "$foreign_keys" &&
    ends_with 0 '^pending 00005' migrations/migrate status "dbname=$1" migrations/citus
}

new_citus_database ours
migrations/migrate up dbname=ours >/dev/null
test_that 'the migration distributes the keys' distributes ours 'idempotency_keys distributed, principals reference' 1

doctor=("$build/idempotency-doctor" --skip cleanup_job --skip durability --conninfo dbname=ours)
test_that 'the doctor finds nothing' "${doctor[@]}"
sql ours 'CREATE TABLE notes (id integer)' "INSERT INTO principals VALUES (idempotency_key('a'))"
test_that 'the doctor finds a table that would not commit with its key' ends_with 1 'Citus does not manage: 1' "${doctor[@]}"
sql ours "$(grep -o 'SELECT citus_add_local.*' "$work/said")" >/dev/null
test_that 'its remedy works' "${doctor[@]}"
note="SELECT FROM idempotency_begin(idempotency_key('a'), idempotency_key('b'), 'a', sha256('a')); INSERT INTO notes VALUES (1);
  SELECT FROM idempotency_complete(idempotency_key('a'), idempotency_key('b'), 204)"
test_that 'then the commit has two phases' ends_with 0 'PREPARE TRANSACTION' psql --no-psqlrc ours --command 'SET citus.log_remote_commands = on' --command "$note"
sql ours 'DROP TABLE notes' "UPDATE idempotency_keys SET expires_at = now() - interval '2 minutes'"
test_that 'the doctor finds expired keys on the workers' ends_with 1 'the cleanup does not keep up; expired keys: 1' \
  env PGOPTIONS='-c idempotency.cleanup_interval=30s' "${doctor[@]}"
test_that 'the migration can be taken back' takes_back ours '' 1
test_that 'that keeps the keys' is 1 ours 'SELECT count(*) FROM idempotency_keys'

sql ours 'ALTER TABLE idempotency_keys DROP CONSTRAINT idempotency_keys_principal_id_fkey'
test_that 'keys without a foreign key get none' distributes ours 'idempotency_keys distributed' 0
test_that 'nor when that is taken back' takes_back ours '' 0

new_citus_database reference
sql reference 'CREATE TABLE principals (id uuid PRIMARY KEY, name text)' "SELECT create_reference_table('principals')" >/dev/null
migrations/migrate up dbname=reference >/dev/null
test_that "the application's principals can be a reference table" distributes reference 'idempotency_keys distributed, principals reference' 1
test_that 'they stay one' takes_back reference 'idempotency_keys local, principals reference' 1

new_citus_database distributed
sql distributed 'CREATE TABLE principals (id uuid PRIMARY KEY, name text)' "SELECT create_distributed_table('principals', 'id', shard_count => 3)" >/dev/null
migrations/migrate up dbname=distributed >/dev/null
test_that "the application's principals can be distributed" distributes distributed 'idempotency_keys distributed, principals distributed' 1
test_that 'the keys lie beside them' is 1 distributed 'SELECT count(DISTINCT colocation_id) FROM citus_tables'
