#!/usr/bin/env bash
# Holds the architecture: which part may include what, and which layer may import which. Prints a line per rule.
. "$(dirname "$0")/../support/lib.sh"

# Lines "FILE: INCLUDE" of the sources below some folders.
includes() { # ROOT FOLDER...
  local root=$1
  shift
  (cd "$root" && find "$@" -name '*.cpp' -o -name '*.hpp' -o -name '*.h' -o -name '*.c' 2>/dev/null | sort |
    xargs -r grep -HoE '^[[:space:]]*#[[:space:]]*include[[:space:]]*[<"][^>"]+[>"]' |
    sed -E 's/^([^:]+):[[:space:]]*#[[:space:]]*include[[:space:]]*[<"]([^>"]+)[>"]/\1: \2/')
}

server_header='postgres\.h|(access|catalog|common|commands|executor|funcapi|fmgr|lib|mb|miscadmin|nodes|parser|port|storage|tcop|utils|varatt)[/.].*h'

# Each rule: a name, then what breaks it in the tree at $1.
core_includes_only_core() {
  includes "$1" client/core client/include/idempotency/core | grep -E ': .*(\.hpp|\.h)$' | grep -vE ': ((idempotency/)?core/|openssl/)' || true
}
server_and_client_meet_in_core() {
  includes "$1" extension | grep -E ': (idempotency/|.*client/|\.\./)' | grep -v ': idempotency/core/' || true
  includes "$1" client | grep -E ': .*extension/|: pg/' || true
}
# The examples are applications, and applications may have libpq connections of their own.
libpq_only_in_its_driver() { includes "$1" client extension | grep -E ': (libpq-fe\.h|postgresql/libpq)' | grep -vE '^client/(src/libpq|examples|include/idempotency/adapters)/' || true; }
json_library_not_in_core_or_headers() { includes "$1" client/core client/include extension | grep -E ': nlohmann/' || true; }
server_headers_only_in_pg() { includes "$1" extension client | grep -E ": ($server_header)\$" | grep -v '^extension/pg/' || true; }
# An adapter also includes its library, and its own parts.
public_headers_are_self_contained() {
  includes "$1" client/include | grep -v '^client/include/idempotency/adapters/' | grep -E '\.(hpp|h)$' |
    grep -vE ': (idempotency/|stddef\.h$|[a-z_]+$)' || true
}
# Values travel as parameters. These files join SQL from text, but only with numbers, constants and quoted names.
joins_sql='client/include/idempotency/adapters/detail/libpqxx/(checks|savepoint|session)\.hpp|client/examples/orders/demo_behaviour\.cpp'
joins_sql+='|client/src/(store/[a-z_]+|log/log_text|libpq/local_state|libpq/session_defaults|libpq/message)\.cpp|client/src/libpq/version_check\.hpp|extension/keys/(cleanup|version_check)\.cpp'
sql_word='(SELECT|INSERT|UPDATE|DELETE|CREATE|ALTER|DROP|TRUNCATE|LOCK|CALL|DO|SET|FROM|WHERE|VALUES|RAISE)'
sql_is_not_joined_from_values() {
  (cd "$1" && find client extension -name '*.cpp' -o -name '*.hpp' | sort |
    xargs -r grep -HnE "\"[^\"]*\\b$sql_word\\b[^\"]*\" *\+|\+ *\"[^\"]*\\b$sql_word\\b" | grep -vE "^($joins_sql):") || true
}

rules=(core_includes_only_core server_and_client_meet_in_core libpq_only_in_its_driver json_library_not_in_core_or_headers
  server_headers_only_in_pg public_headers_are_self_contained sql_is_not_joined_from_values)

for rule in "${rules[@]}"; do test_nothing "$rule" "$("$rule" .)"; done

# Each rule must also see what breaks it.
bad=$work/bad
breaks() { # RULE FILE INCLUDE
  rm -rf "$bad"
  mkdir -p "$bad"/{client/{core,src,include/idempotency/core},extension/pg} "$bad/$(dirname "$2")"
  echo "#include $3" >"$bad/$2"
  test_that "$1 sees $3 in $2" [ -n "$("$1" "$bad")" ]
}
breaks core_includes_only_core client/core/a.cpp '"idempotency/http.hpp"'
breaks core_includes_only_core client/core/a.cpp '<nlohmann/json.hpp>'
breaks server_and_client_meet_in_core extension/a.cpp '"idempotency/http.hpp"'
breaks server_and_client_meet_in_core client/src/a.cpp '"../../extension/keys/begin.hpp"'
breaks libpq_only_in_its_driver client/include/a.hpp '<libpq-fe.h>'
breaks libpq_only_in_its_driver client/src/a.cpp '<libpq-fe.h>'
breaks json_library_not_in_core_or_headers client/include/a.hpp '<nlohmann/json.hpp>'
breaks server_headers_only_in_pg extension/a.cpp '<postgres.h>'
breaks server_headers_only_in_pg extension/a.cpp '<utils/builtins.h>'
breaks public_headers_are_self_contained client/include/a.hpp '"attempts.hpp"'
breaks public_headers_are_self_contained client/include/a.hpp '"core/hex.hpp"'
breaks sql_is_not_joined_from_values client/src/a.cpp '"SELECT " + name'
breaks sql_is_not_joined_from_values extension/a.cpp 'sql + " WHERE key = "'

# The layers inside of each part.
for part in extension cpp node python ruby; do
  test_that "$part: imports go down, and form no cycle" finds_nothing tests/static/layers.py "$part"
done

copy=$work/copy
mkdir "$copy"
tests/support/files.sh | grep -E '^(extension|client)/' | tar --create --files-from=- | tar --extract --directory="$copy"
layers_see() { # PART FINDING FILE LINES: with these lines at the end of a file, which may be new
  mkdir -p "$(dirname "$copy/$3")"
  printf '%b\n' "$4" >>"$copy/$3"
  test_that "$1: the check sees $2" ends_with 0 "$2" tests/static/layers.py "$1" "$copy"
  if [ -e "$3" ]; then cp "$3" "$copy/$3"; else rm "$copy/$3"; fi
}
package=client/python/pg_idempotency
layers_see extension 'begin.cpp (keys) imports http/end_request.hpp' extension/keys/begin.cpp '#include "http/end_request.hpp"'
layers_see extension 'pg/spi.cpp (pg) imports settings.hpp' extension/pg/spi.cpp '#include "settings.hpp"'
layers_see cpp 'queries.cpp (store) imports libpq/pipeline.hpp' client/src/store/queries.cpp '#include "libpq/pipeline.hpp"'
layers_see cpp 'other guarantee' client/src/one_transaction/steps.cpp '#include "own_commits/waiting.hpp"'
layers_see node 'transaction/pool.js (transaction) imports exchange/store.js' client/node/src/transaction/pool.js "require('../exchange/store.js');"
layers_see node 'cycle: .*exchange/route.js' client/node/src/exchange/route.js "require('./exchange');"
layers_see node 'other guarantee' client/node/src/transaction/pool.js "require('../own_commits/watch.js');"
layers_see node 'helpers/new.js has no layer' client/node/src/helpers/new.js ''
layers_see python '_base/log.py (base) imports flask.py' $package/_base/log.py 'def later():\n    import pg_idempotency.flask'
layers_see python '_base/log.py (base) imports _exchange/exchange.py' $package/_base/log.py 'if TYPE_CHECKING:\n    from .._exchange import exchange'
layers_see python 'cycle: .*store.py' $package/_store/store.py 'from pg_idempotency._exchange.exchange import Exchange'
layers_see ruby 'base/log.rb (base) imports store/store.rb' client/ruby/lib/pg_idempotency/base/log.rb "require 'pg_idempotency/store/store'"
