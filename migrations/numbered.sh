# Applies and reverts our numbered migrations. The catalog says which of them are applied, so no
# table records that. Sourced by migrate.
# shellcheck shell=bash

files() { # FOLDER: the names of the migrations in it, in their order
  local file
  for file in "$1"/*.sql; do echo "${file##*/}"; done
}
number_of() { echo "$((10#${1%%_*}))"; } # FILE
# Prints a file without CRLF line endings and a byte order mark, which Windows may have added.
text_of() { LC_ALL=C sed -e $'s/\r$//' -e $'1s/^\xef\xbb\xbf//' "$1"; }

# Whether a file is one of our migrations, or a copy of one. Its place cannot say that, because an
# application may have copied this whole folder, and added or changed a file.
is_ours() { # PATH
  case "${1##*/} $(text_of "$1" | cksum)" in
    '00001_principals.sql 3867600221 408') ;;
    '00002_idempotency_keys.sql 1570470533 1933') ;;
    '00003_functions.sql 108458753 370') ;;
    '00004_partitioned_keys.sql 996981053 4616') ;;
    '00005_distributed_keys.sql 826411689 1216') ;;
    *) return 1 ;;
  esac
}

require_our_files() { # FOLDER
  local path
  [ -d "$1" ] || fail "there is no folder $1"
  [ -n "$(files "$1")" ] || fail "there is no migration in $1"
  for path in "$1"/*.sql; do
    is_ours "$path" || fail "$path is not a migration of pg_idempotency, or has been changed, so nothing has run.
Apply your own migrations with goose: goose -dir FOLDER postgres CONNINFO up"
  done
}

# Makes the psql variable ours, an array with the numbers of the migrations that are applied.
reading_state() {
  finding "$new_schema"
  steps applied
  echo 'AS ours \gset'
}

section() { # PATH Up|Down
  text_of "$1" | awk -v wanted="$2" '/^-- \+goose (Up|Down)$/ { inside = ($3 == wanted) } inside'
}

statements() { # FOLDER FILE Up|Down
  echo 'SET LOCAL search_path = pg_catalog, pg_temp;'
  case $2:$3 in
    00003_*:Down) removing && return ;; # the migration knows only the extension
    00002_*:Down) steps release_tables ;;
  esac
  # Our migrations name no schema.
  echo "SELECT FROM set_config('search_path', concat_ws(', ', current_setting('idempotency_migrate.home'),"
  echo "  nullif(current_setting('idempotency_migrate.table_path'), '')), true) \\gset"
  case $2:$3 in
    00005_*:Up) steps distribute ;; # the migration knows only our own table of principals
    00005_*:Down) steps undistribute ;;
    *) section "$1/$2" "$3" ;;
  esac
}

# Runs one section of a file in a transaction, unless that has been done.
run_section() { # FOLDER FILE Up|Down
  local applied=true done='applied'
  [ "$3" = Up ] || applied=false done='took back'
  [[ $2:$3 != 00005_*:Up ]] || prepare_citus_owner
  run "$2" <<SQL || fail "$2 failed; nothing of it remains"
$(begin && reading_state)
SELECT ($(number_of "$2") = ANY (:'ours')) <> $applied AS is_pending \gset
\if :is_pending
\o /dev/null
$(statements "$@")
\o
\endif
COMMIT;
\if :is_pending
\echo $done $2
\endif
SQL
}

status() { # FOLDER
  local file
  require_our_files "$1"
  {
    echo 'BEGIN READ ONLY;'
    reading_state
    for file in $(files "$1"); do
      echo "SELECT CASE WHEN $(number_of "$file") = ANY (:'ours') THEN 'applied' ELSE 'pending' END || ' $file';"
    done
  } | sql --file -
}
