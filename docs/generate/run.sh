#!/usr/bin/env bash
# Writes what the pages show of the product itself, or says what of it is stale: the SQL reference, the settings, and the
# diagrams. It needs the built extension.
#
#   run.sh write|check
set -euo pipefail
cd "$(dirname "$0")/../.."

case ${1:-} in write | check) [ $# = 1 ] ;; *) false ;; esac || { sed -n '5s/^#   /usage: docs\/generate\//p' "$0" >&2; exit 2; }
work=$(mktemp -d)
chmod 755 "$work"
cluster=$work/pg
finish() {
  [ ! -e "$cluster/bindir" ] || tests/support/cluster.sh stop "$cluster" || true
  rm -rf "$work"
}
trap finish EXIT
mkdir -p "$work/docs/diagrams"

conninfo=$(tests/support/cluster.sh start "$cluster")
migrations/migrate up "$conninfo" >/dev/null
docs/generate/reference.py "$conninfo" "$work/docs"
for diagram in docs/diagrams/*.dot; do
  # The hash of the source is in the picture, since versions of dot place things differently.
  { dot -Tsvg "$diagram" | sed 's/[[:space:]]*$//'; echo "<!-- $(sha256sum <"$diagram" | cut -c1-64) -->"; } >"$work/${diagram%.dot}.svg"
done

# The text of a picture, sorted, so that every version of dot gives the same. A page is compared as it is.
shown() { # FILE
  case $1 in
    *.svg) grep -oE '>[^<]+</(text|tspan|title)>|^<!-- [0-9a-f]{64} -->' "$1" | sed "s/&#39;/'/g; s/&#45;/-/g; s/&#160;/ /g" | sort ;;
    *) cat "$1" ;;
  esac
}
stale=0
while IFS= read -r file; do
  if [ "$1" = write ]; then
    # A picture that shows the same stays as it is: its ids and the places of its letters would change each time.
    if [ ! -e "$file" ] || ! cmp -s <(shown "$work/$file") <(shown "$file"); then cp "$work/$file" "$file"; fi
  elif diff <(shown "$file") <(shown "$work/$file"); then
    echo "ok $file is up to date"
  else
    echo "not ok $file is stale; run: make codegen"
    stale=1
  fi
done < <(cd "$work" && find docs -type f | sort)
exit "$stale"
