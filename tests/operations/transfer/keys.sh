# A database with stored keys, and what must hold wherever it was moved to.
# Sourced by the tests of this folder.
# shellcheck shell=bash

# Keys are told apart by a number. An order's id is its key, so that the response names it.
principal=00000000-0000-7000-8000-0000000000aa
key() { printf '00000000-0000-7000-8000-%012d' "$1"; }
begin() { # NUMBER [PRINCIPAL]
  echo "SELECT outcome, response_status, response_body, resource_id FROM idempotency_begin('${2:-$principal}', '$(key "$1")',
    'orders.create', sha256('A-$1'))"
}
effect() { # NUMBER
  echo "INSERT INTO orders (id, principal_id, sku, quantity) VALUES ('$(key "$1")', '$principal', 'A-$1', 1)"
}
complete() { # NUMBER
  echo "SELECT FROM idempotency_complete('$principal', '$(key "$1")', 201, '{\"sku\":\"A-$1\",\"price\":1.50}', '$(key "$1")')"
}
write() { # CONNINFO NUMBER: a whole keyed write; prints what begin and complete say
  sql "$1" 'BEGIN' "$(begin "$2")" "$(effect "$2")" "$(complete "$2")" 'COMMIT'
}
starts() { # CONNINFO NUMBER: runs, once, and is stored
  [[ $(write "$@") == started* ]] && is 1 "$1" "SELECT count(*) FROM orders WHERE id = '$(key "$2")'" && replays "$@"
}
replays() { # CONNINFO NUMBER
  is "replay|201|{\"sku\": \"A-$2\", \"price\": 1.50}|$(key "$2")" "$1" "$(begin "$2")"
}

make_tables() { # CONNINFO
  migrations/migrate up "$1" >/dev/null
  sql "$1" "$(cat client/examples/orders/schema.sql)"
}
fill() { # CONNINFO: the tables, key 1 with a response, key 2 that expired
  make_tables "$1"
  sql "$1" "INSERT INTO principals VALUES ('$principal')"
  write "$1" 1 >/dev/null
  write "$1" 2 >/dev/null
  sql "$1" "UPDATE idempotency_keys SET expires_at = now() - interval '1 hour' WHERE key = '$(key 2)'"
}

# Facts that a moved database must have, read from the system catalogs, one per line. Left out is what differs with the server's version: row types
# as members, and the list of what an owner may do.
facts() { # CONNINFO
  sql "$1" "SELECT 'extension', extname, extversion, nspname FROM pg_extension JOIN pg_namespace AS n ON n.oid = extnamespace WHERE extname = 'pg_idempotency'" \
    "SELECT 'member', pg_describe_object(classid, objid, 0) FROM pg_depend
     WHERE refobjid = (SELECT oid FROM pg_extension WHERE extname = 'pg_idempotency') AND deptype = 'e' AND classid <> 'pg_type'::regclass ORDER BY 2" \
    "SELECT 'column', attrelid::regclass, attnum, attname, format_type(atttypid, atttypmod), attnotnull, pg_get_expr(adbin, adrelid)
     FROM pg_attribute LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
     WHERE attrelid = 'idempotency_keys'::regclass AND attnum > 0 ORDER BY attnum" \
    "SELECT 'constraint', conrelid::regclass, conname, convalidated, pg_get_constraintdef(oid) FROM pg_constraint
     WHERE conrelid IN ('principals'::regclass, 'idempotency_keys'::regclass, 'orders'::regclass) AND contype <> 'n' ORDER BY conname" \
    "SELECT 'index', indexdef FROM pg_indexes WHERE tablename IN ('principals', 'idempotency_keys', 'orders') ORDER BY 2" \
    "SELECT 'comment', pg_describe_object(classoid, objoid, 0), description FROM pg_description
     WHERE objoid IN (SELECT oid FROM pg_class WHERE relname IN ('principals', 'idempotency_keys', 'idempotency_waiting')
       UNION SELECT oid FROM pg_proc WHERE proname LIKE 'idempotency%') ORDER BY 2" \
    "SELECT 'grant', relname, acl FROM pg_class, unnest(relacl) AS acl WHERE relname IN ('idempotency_keys', 'idempotency_waiting') AND acl::text !~ '^(postgres|idempotency_owner)=' ORDER BY relname, acl::text" \
    "SELECT 'grant', proname, acl FROM pg_proc, unnest(proacl) AS acl WHERE proname LIKE 'idempotency%' ORDER BY proname, acl::text" \
    "SELECT 'view', pg_get_viewdef('idempotency_waiting'::regclass), reloptions FROM pg_class WHERE oid = 'idempotency_waiting'::regclass" \
    "SELECT 'row', p FROM principals AS p ORDER BY id" \
    "SELECT 'row', k FROM idempotency_keys AS k ORDER BY key" \
    "SELECT 'row', o FROM orders AS o ORDER BY id"
}
same_facts() { # CONNINFO: those in $work/facts
  facts "$1" >"$work/other" && diff "$work/facts" "$work/other"
}
# So that an empty list never counts as the same.
has_facts() {
  local fact
  for fact in 'extension|pg_idempotency|' 'member|function ' 'FOREIGN KEY (principal_id) REFERENCES' 'CHECK ((state = ANY' 'btree (expires_at)' \
    'comment|table ' 'comment|function ' 'grant|idempotency_keys|pg_database_owner=arwd' 'grant|idempotency_begin|pg_database_owner=X' \
    'grant|idempotency_waiting|pg_database_owner=r' 'row|(00000000-0000-7000-8000-0000000000aa,'; do
    grep -qF -e "$fact" "$work/facts" || { echo "no fact: $fact"; return 1; }
  done
}

cleans() { # CONNINFO: the expired key goes, the others stay
  is $'1\n0\nt' "$1" 'SELECT count(*) FROM idempotency_keys WHERE expires_at <= now()' 'SET client_min_messages = warning' 'CALL idempotency_cleanup()' \
    'SELECT count(*) FROM idempotency_keys WHERE expires_at <= now()' 'SELECT count(*) > 0 FROM idempotency_keys'
}
# This must work at once after a move. Changes the rows, so it comes after the facts.
key_store_works() { # NAME CONNINFO
  test_that "$1: a stored key replays" replays "$2" 1
  test_that "$1: a new key starts" starts "$2" 3
  test_that "$1: an unknown principal is refused" refuses 'ERROR:  23503' "$2" "$(begin 4 00000000-0000-7000-8000-0000000000bb)"
  test_that "$1: an expired key is cleaned" cleans "$2"
}
