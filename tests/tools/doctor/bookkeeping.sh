# The names in the setting bookkeeping_tables, in both installations. Sourced by run.sh.
# shellcheck shell=bash

list() { echo "SELECT FROM idempotency_configure('bookkeeping_tables', '$1')"; }
wrong_list() { finding "$database:_$1" warning bookkeeping "$2" "$(list "$3")"; } # NAME TEXT LIST
right_list() {                                                                    # NAME LIST
  sql "$database" "$(list "$2")"
  test_that "$database:_$1" is_ok bookkeeping
}

sql postgres 'CREATE ROLE keeper LOGIN'
for installation in up portable; do
  database=books_$installation
  sql postgres "CREATE DATABASE $database"
  migrations/migrate $installation "$(conninfo)" >/dev/null
  sql "$database" "SELECT FROM idempotency_grant('keeper')"
  sql "$database" 'CREATE TABLE audit ()' 'CREATE TABLE "AuditLog" ()' 'CREATE VIEW recent AS TABLE audit' \
    'CREATE TABLE visits (day date) PARTITION BY RANGE (day)' 'CREATE SCHEMA "The cache" CREATE TABLE entries ()' \
    'CREATE SCHEMA keeper CREATE TABLE own ()' 'CREATE SCHEMA a CREATE TABLE log ()' 'CREATE SCHEMA b CREATE TABLE log ()'

  right_list tables_are_fine 'AUDIT,"AuditLog" , visits, "The cache".entries'
  right_list a_table_in_the_schema_of_the_service_is_fine own
  right_list a_table_of_each_tenant_is_fine log
  wrong_list a_table_that_does_not_exist 'audits is not a table' 'audits, visits'
  wrong_list a_table_in_the_wrong_schema 'a.audit is not a table' a.audit
  wrong_list a_name_without_its_quotes 'AuditLog is not a table.* public."AuditLog" is.* double quotes' 'audit, AuditLog'
  wrong_list a_view 'recent is a view' 'recent, audit'
  wrong_list a_table_of_another_search_path 'entries .*search_path.* "The cache".entries' entries
  wrong_list several_names 'auditlog is not a table' 'gone, auditlog, audit'

  sql postgres "ALTER ROLE keeper IN DATABASE $database SET search_path = \"The cache\""
  right_list the_search_path_of_the_service_counts entries
  wrong_list a_table_that_only_the_doctor_finds 'audit .*search_path.* public.audit' audit
  finding "$database:_a_list_of_a_role" warning bookkeeping "gone is not a table.*, in the list of ROLE keeper IN DATABASE $database" \
    "ALTER ROLE keeper IN DATABASE $database SET idempotency.bookkeeping_tables = 'gone, entries'"

  # The server knows Citus by this table.
  sql "$database" "ALTER ROLE keeper IN DATABASE $database RESET ALL" 'SET allow_system_table_mods = on' \
    'CREATE TABLE pg_catalog.pg_dist_object ()'
  wrong_list citus 'no effect with Citus' audit
done

sql "$database" "UPDATE idempotency_settings SET value = 'audit log'"
test_that a_list_that_cannot_be_read_is_told ends_with 2 'critical settings .*invalid value .*bookkeeping_tables' diagnose_only settings
sql "$database" 'DROP FUNCTION idempotency_wrote_only'
is_silent_about_lists() { ends_with 1 '^ok  *settings ' diagnose && ! grep -E '^[a-z]+ +bookkeeping ' "$work/said"; }
test_that an_older_database_has_no_list is_silent_about_lists

database=postgres
sql postgres 'DROP DATABASE books_up' 'DROP DATABASE books_portable' 'DROP ROLE keeper'
