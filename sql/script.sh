#!/usr/bin/env bash
# Prints the script of one installation, from the files that the file order lists. Each CREATE
# becomes CREATE OR REPLACE, so the same script also updates from every earlier version, and a
# function keeps its owner, its grants, and the views and policies that depend on it.
#
#   script.sh extension|portable
#
# A hardened database hides pg_extension from ordinary roles, so the functions use these instead:
#  @home@          our schema, as a regnamespace
#  @is_extension@  true or false
#  @version@       the version, which migrate fills in for the SQL-only installation
set -euo pipefail
cd "$(dirname "$0")"

case $* in
  extension)
    other=portable is_extension=true
    version=$(sed -n "s/^default_version = '\(.*\)'/\1/p" extension/pg_idempotency.control)
    # The extension's schema can be renamed, and another role's schema can then take its old name.
    # So we follow the extension's dependency on its schema, which no other role can imitate.
    home="(SELECT refobjid::regnamespace FROM pg_depend WHERE classid = 'pg_extension'::regclass"
    home+=" AND refclassid = 'pg_namespace'::regclass"
    home+=" AND (pg_identify_object(classid, objid, 0)).identity = 'pg_idempotency')"
    ;;
  portable) other=extension is_extension=false version=@version@ home="to_regnamespace('@extschema@')" ;;
  *) sed -n 's/^#   /usage: /p' script.sh >&2 && exit 2 ;;
esac

name_statuses=$(sed -nE 's,^#define ([A-Z_]+) ([0-9]+)$,s/@\1@/\2/g,p' statuses.h)
grep '\.sql$' order | grep -v "^$other/" | xargs cat |
  sed -E -e 's/^CREATE (FUNCTION|PROCEDURE|VIEW) /CREATE OR REPLACE \1 /' -e "$name_statuses" \
    -e "s/@home@/$home/g; s/@is_extension@/$is_extension/g; s/@version@/$version/g"
