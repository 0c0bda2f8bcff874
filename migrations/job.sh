# The pg_cron job that deletes expired keys: steps 3 to 5 of setup. Sourced by migrate.
# shellcheck shell=bash

cron_database='' plan='' job='' test_key=''

# Step 3. Sets $cron_database, $plan and the id $job for the later steps.
schedule_job() {
  local said has_cleaner
  said=$(setup_steps load_pg_cron identify_job plan_job | in_database 'the plan of the job') || return
  cron_database=${said%%$'\n'*} plan=${said#*$'\n'}
  said=$(
    in_cron_database <<SQL
SELECT FROM pg_advisory_xact_lock(7236844159040310119) \gset
$(setup_steps create_pg_cron scheduler judge_role schedule)
SELECT current_setting('idempotency_migrate.job'), current_setting('idempotency_migrate.has_cleaner');
SELECT current_setting('idempotency_migrate.report');
COMMIT;
SQL
  ) || return
  IFS='|' read -r job has_cleaner <<<"$said"
  echo "${said#*$'\n'}"
  [ "$has_cleaner" = false ] || setup_steps grant_job | in_database 'the grant to the job'
}

# Step 4. pg_cron logs in like any client, with the password file of the server's system user.
let_job_log_in() {
  local login host port database role line_start
  is_servers_user || return 0
  login=$(setup_steps login | in_cron_database) || return
  [ -n "$login" ] || return 0
  { read -r host && read -r port && IFS= read -r database && IFS= read -r role && IFS= read -r line_start; } <<<"$login"
  job_logs_in "$host" && return
  case $host in
    '' | /* | @*)
      # On a socket, Debian admits only the role that has the name of the system user.
      job_logs_in localhost || give_password "$role" "$line_start" || return
      ! job_logs_in "$host" && job_logs_in localhost || return 0
      in_cron_database <<<"UPDATE cron.job SET nodename = 'localhost' WHERE jobid = $job; COMMIT;" || return
      echo 'the job now connects to localhost, because its role cannot log in on the socket'
      ;;
    *) give_password "$role" "$line_start" ;;
  esac
}

# Step 5. The second try is for a busy pg_cron, and for a run that had begun before the key was there.
prove_job() {
  local grace seen is_gone
  echo 'waiting for pg_cron to run the job, which can take a minute'
  trap '[ -z "$test_key" ] || delete_test_key >/dev/null' EXIT
  for grace in 3s 60s; do
    test_key=$(setup_steps as_owner add_test_key | in_database 'the test of the job') || return
    seen=$(run_job "$grace") || return
    is_gone=$seen
    [ -z "$test_key" ] || is_gone=$(delete_test_key) || return
    test_key=''
    if [ "$is_gone" = true ]; then
      echo 'the job has succeeded'
      return
    fi
  done
  if [ "$seen" = true ]; then
    echo "$program: the job has run, but has not deleted an expired key; check its command in cron.job" >&2
  else
    echo "$program: no run of the job has succeeded, and pg_cron has recorded none; the server's log says why" >&2
  fi
  return 1
}

# Prints whether it has seen the run succeed.
run_job() { # GRACE
  local has_key=true
  [ -n "$test_key" ] || has_key=false
  in_cron_database <<SQL
$(setup_steps scheduler)
SET idempotency_migrate.job = $job;
SET idempotency_migrate.grace = '$1';
SET idempotency_migrate.has_key = $has_key;
SET statement_timeout = 0;
COMMIT;
$(setup_steps run)
RESET statement_timeout;
SQL
}

# Prints whether the key was gone already.
delete_test_key() {
  { parameter test_key "$test_key" && setup_steps as_owner delete_test_key; } | in_database 'the test of the job'
}

# Runs standard input in the application's database, in one transaction.
in_database() { # TITLE
  local statements
  statements=$(cat)
  run "$1" <<SQL
$(begin && prelude && finding idempotency && naming_cleaner)
$statements
COMMIT;
SQL
}

# Runs standard input in the database of pg_cron, in a transaction that it has to commit itself.
in_cron_database() {
  local statements
  statements=$(cat)
  session --set cron_database="$cron_database" <<SQL
\connect :"cron_database"
BEGIN ISOLATION LEVEL READ COMMITTED;
$(prelude && parameter plan "$plan" && parameter job "$job")
$statements
SQL
}

# The job's password.

# Whether this process runs on the server's machine, as its system user. The same path may hold the
# files of another server, so we compare the file that names the running one.
is_servers_user() {
  local data
  is_superuser && data=$(sql --command 'SHOW data_directory') && [ -O "$data" ] && [ -O "$HOME" ] &&
    [ "$(cat "$data/postmaster.pid")" = "$(sql --command "SELECT pg_catalog.pg_read_file('postmaster.pid')")" ]
}

# Tries the login that let_job_log_in has read. The server has none of our environment.
job_logs_in() { # HOST
  env -i PATH="$PATH" HOME="$HOME" PGHOST="$1" PGPORT="$port" PGDATABASE="$database" PGUSER="$role" \
    psql --no-psqlrc --no-password --command '' 2>/dev/null
}

# Prints the lines of the password file that begin with START, or all other lines.
password_lines() { # ours|other START
  local line kind
  [ -e "$HOME/.pgpass" ] || return 0
  while IFS= read -r line || [ -n "$line" ]; do
    kind=other
    [[ $line != "$2"* ]] || kind=ours
    [ "$kind" != "$1" ] || printf '%s\n' "$line"
  done <"$HOME/.pgpass"
}

# Replaces our lines in the password file. The new one goes first, because libpq takes the first
# match. Other jobs never see half a file.
replace_password_line() { # START [LINE]
  local file new
  (umask 077 && touch "$HOME/.pgpass") && file=$(readlink -f "$HOME/.pgpass") && new=$(mktemp "$file.XXXXXX") &&
    { [ $# = 1 ] || printf '%s\n' "$2"; } >"$new" && password_lines other "$1" >>"$new" && mv "$new" "$file"
}

# Gives the role the password of our line in the password file, and adds that line if it is missing.
# A password that is there stays, because standbys have copies of it.
give_password() { # ROLE START-OF-ITS-LINE
  local line password
  line=$(password_lines ours "$2" | sed -n 1p)
  # As in libpq, the password ends at a colon, and a backslash quotes the next character.
  password=$(printf '%s\n' "${line#"$2"}" | tr -d '\r' | LC_ALL=C sed -E 's/^(([^:\\]|\\.)*):.*/\1/; s/\\(.)/\1/g')
  if [ -n "$password" ]; then
    replace_password_line "$2" "$line" || return
  else
    password=$(od -An -N16 -tx1 /dev/urandom | tr -d ' \n')
    replace_password_line "$2" "$2$password" || return
    echo "added a first line to $HOME/.pgpass: copy it to each standby"
  fi
  # \password sends only a hash to the server. Without a terminal, it reads standard input.
  printf '%s\n' "$password" "$password" |
    setsid psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --set role="$1" --dbname "$conninfo" --file <(
      printf '%s\n' 'BEGIN;' "SET LOCAL password_encryption = 'scram-sha-256';" '\password :"role"' 'COMMIT;'
    ) 2>&1 | sed '/^Enter /d' >&2 || return
  echo "gave the role $1 the password in that line"
}
