# The verb remove, which undoes setup. Each step removes only what is there, so the same command
# also completes an interrupted run. Its SQL is in ../sql/installer/remove. Sourced by migrate.
# shellcheck shell=bash

remove() {
  local said role_state
  cd "$PWD" 2>/dev/null || cd / # after sudo, psql would complain about a folder that it cannot enter
  ignore_default_role

  # Steps 1 and 2, in one transaction.
  said=$(
    {
      parameter drops_keys "$drops_keys" && setup_steps identify_job as_owner
      steps released objects remove/check remove/drop
    } | in_database 'the removal'
  ) || fail 'nothing was changed'
  { IFS= read -r cron_database && IFS= read -r plan && cat; } <<<"$said"

  said=$(unschedule_job) ||
    unfinished 'the cleanup may still be scheduled. Correct the error above, and run this command again.'
  { read -r role_state && cat; } <<<"$said"
  [ "$role_state" != unused ] || delete_password
  drop_owner
  [ "$role_state" != left ] ||
    unfinished "the job's role is left. Remove the cause above, and run this command again as a superuser."
  echo 'this database no longer has pg_idempotency'
}

# Step 3. Prints the state of the job's role, and then the changes.
unschedule_job() {
  # The name may be a guess. The caller has no job in a database that is missing or closed to it.
  cron_database=$(
    in_database 'the removal' <<SQL
$(parameter name "$cron_database")
SELECT coalesce(min(datname), current_database())
FROM pg_database
WHERE datname = current_setting('idempotency_migrate.name') AND has_database_privilege(oid, 'CONNECT');
SQL
  ) || return
  in_cron_database <<SQL
SELECT FROM pg_advisory_xact_lock(7236844159040310119) \gset
$(setup_steps judge_role && steps remove/job)
COMMIT;
SQL
}

# Step 4.
delete_password() {
  local line_start
  line_start=$(
    in_database 'the removal' <<SQL
$(parameter plan "$plan")
SELECT current_setting('idempotency_migrate.plan')::jsonb ->> 'line_start';
SQL
  )
  is_servers_user && [ -n "$(password_lines ours "$line_start")" ] || return 0
  # All clusters of a Debian machine share the file, and another may have a database of this name.
  if [ "$(pg_lsclusters --no-header 2>/dev/null | wc -l)" -gt 1 ]; then
    echo "kept the job's line in $HOME/.pgpass: delete it unless a job of another cluster uses it"
    return
  fi
  replace_password_line "$line_start" || unfinished "the job's line is still in $HOME/.pgpass."
  echo "deleted the job's line from $HOME/.pgpass: also delete it on each standby"
}

# Step 5. The role belongs to the whole server, so it stays while any database may need it.
drop_owner() {
  local databases database
  databases=$(steps remove/databases | in_database 'the removal')
  [ -n "$databases" ] || return 0
  for database in $databases; do
    [ "$(has_extension "$database" 2>/dev/null)" = f ] || return 0
  done
  in_database 'the removal' <<<'DROP ROLE IF EXISTS idempotency_owner;' || return 0
  echo 'dropped the role idempotency_owner'
}

has_extension() { # OID-OF-A-DATABASE
  # psql would take a name that contains = for a connection string, so we write that string ourselves.
  session <<SQL
BEGIN;
$(prelude)
SELECT format('dbname=''%s''', regexp_replace(datname, '[''\\\\]', '\\\\\\&', 'g')) AS target
FROM pg_database WHERE oid = $1 \gset
\connect -reuse-previous=on :target
BEGIN;
$(prelude)
SELECT EXISTS (SELECT FROM pg_extension WHERE extname = 'pg_idempotency');
SQL
}
