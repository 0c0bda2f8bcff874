# Installs a release, and compares an updated database with a new one. Sourced by the scripts of this folder.
# shellcheck shell=bash
. "$(dirname "${BASH_SOURCE[0]}")/../../support/lib.sh"
. tests/formats/lib.sh

PATH=$("$pg_config" --bindir):$PATH # psql starts three times as fast without the wrapper of Debian
version=$(sed -n "s/^default_version = '\(.*\)'/\1/p" sql/extension/pg_idempotency.control)
release=tests/support/release.sh

request_of() { # USER, as a literal of SQL
  echo "jsonb_build_object('user', $1, 'key', '$(key 9)', 'action', 'a', 'fingerprint', encode(sha256('x'), 'hex'))"
}
add_a_user="SELECT next FROM idempotency_open($(request_of "'new'"))"

# The folder of tests/formats with the newest rows that a release can have.
format_of() { # VERSION
  case $1 in
    1.0) echo 1 ;;
    1.2 | 1.3 | 1.4) echo "${1#1.}" ;;
    1.5 | 1.6) echo 4_text_keys ;;
    1.7) echo 5_settled ;;
    1.*) echo 5_redirects ;;
    2.0) echo 6 ;;
    *) echo 7 ;;
  esac
}

# The extension needs a server on which `release.sh offer` has run.
install_release() { # DATABASE VERSION extension|portable
  $release "$3" "$2" | psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --dbname "$1" >/dev/null
}
migrate_up() { # DATABASE
  migrations/migrate up "dbname=$1" && is "$version" "$1" 'SELECT idempotency_version()' && [ "$(migrations/migrate up "dbname=$1")" = 'nothing to do' ]
}

# The definition, the comment, the owner and the grants of each of our objects.
objects() { # DATABASE
  sql "$1" "
    SELECT pg_get_functiondef(oid), obj_description(oid, 'pg_proc'), proowner::regrole,
      ARRAY(SELECT unnest(coalesce(proacl, acldefault('f', proowner)))::text ORDER BY 1)
    FROM pg_proc WHERE proname LIKE 'idempotency%' ORDER BY oid::regprocedure::text" "
    SELECT pg_get_viewdef(oid), reloptions, obj_description(oid, 'pg_class'), relowner::regrole, ARRAY(SELECT unnest(relacl)::text ORDER BY 1)
    FROM pg_class WHERE relname = 'idempotency_waiting'" "
    SELECT pg_get_triggerdef(oid) FROM pg_trigger WHERE tgname LIKE 'idempotency%'" "
    SELECT pg_describe_object(classid, objid, 0) FROM pg_depend JOIN pg_extension AS e ON e.oid = refobjid WHERE extname = 'pg_idempotency' ORDER BY 1"
}
is_like() { # FRESH-DATABASE DATABASE
  objects "$1" >"$work/fresh" && objects "$2" >"$work/updated" && diff "$work/fresh" "$work/updated"
}
