#!/usr/bin/env bash
# Prints the scripts of the extension, from the files of this folder.
#
#   scripts.sh install     the script of a new installation
#   scripts.sh update      update.sql, with the definitions that have changed since the last release
#   scripts.sh checksums   a line for each definition, which a release keeps to compare with
set -euo pipefail
cd "$(dirname "$0")"

install_script() { grep '\.sql$' order | grep -v ^portable/ | xargs cat; }

# Prints each CREATE and COMMENT in one line, with a form feed in place of each line break. Such a
# statement begins in the first column, and ends with a line that ends in a semicolon outside of $$.
definitions() {
  install_script | awk '
    text == "" && !/^(CREATE|COMMENT) / { next }
    { text = text $0 "\f"; quotes += gsub(/\$\$/, "") }
    quotes % 2 == 0 && /^([^-]|-[^-])*;$/ { print text; text = "" }'
}

# Removes the -- comments from a definition, including those in a body that begins with AS $$.
# Strings such as $query$ stay as they are. A missed change is worse than a needless copy, so all
# text after a block comment, an unusual dollar quote or a possibly escaped quote stays too.
without_comments() {
  awk -v tokens="\f? *--[^\f]*|AS [\$][\$]|['\"]|[\$][a-z_]*[\$]|[\$][^0-9]|/[*]" '
    function take(count,    text) {
      text = substr(rest, 1, count)
      rest = substr(rest, count + 1)
      return text
    }
    {
      rest = $0
      while (match(rest, tokens)) {
        kept = kept take(RSTART - 1)
        token = take(RLENGTH)
        if (token ~ /--/) continue
        kept = kept token
        if (token == "AS $$") continue
        if (token == "/*" || token ~ /^[$][^$]$/ || !index(rest, token)) break
        content = take(index(rest, token) - 1)
        kept = kept content take(length(token))
        if (content ~ /\\$/) break
      }
      print kept rest
    }'
}

checksum_line() { # DEFINITION
  echo "$(without_comments <<<"$1" | cksum) ${1%%[($'\f']*}" | sed 's/ $//'
}

checksums() {
  local definition
  definitions | while IFS= read -r definition; do checksum_line "$definition"; done
}

# Policies and views of users depend on a released function, so it is replaced in place.
changed_definitions() {
  local definition
  definitions | while IFS= read -r definition; do
    grep -qxF "$(checksum_line "$definition")" released/definitions.cksum ||
      tr '\f' '\n' <<<"${definition/#CREATE /CREATE OR REPLACE }"
  done
}

update_script() {
  local line
  while IFS= read -r line; do
    if [ "$line" = '-- @changes@' ]; then changed_definitions; else printf '%s\n' "$line"; fi
  done <update.sql
}

case "$*" in
  install) install_script ;;
  update) update_script ;;
  checksums) checksums ;;
  *) sed -n 's/^#   /usage: /p' scripts.sh >&2 && exit 2 ;;
esac
