# The members of multixacts. Works on the database shop, whose table is partitioned. Sourced by run.sh.
# shellcheck shell=bash

# To use them up would take hours. The doctor counts their files, and the server ignores those with such a name.
members=$cluster/data/pg_multixact/members
(cd "$members" && seq --format 'planted-%g' $((82040 / 4)) | xargs touch)
only_vacuums() {
  types multixacts && grep -q '^VACUUM (FREEZE);' "$work/remedy" && ! grep -q -i 'foreign key\|DROP' "$work/remedy"
}

database=shop
sql shop 'CREATE TABLE resources (id uuid PRIMARY KEY)' 'TRUNCATE idempotency_keys' \
  'ALTER TABLE idempotency_keys ADD CONSTRAINT other FOREIGN KEY (resource_id) REFERENCES resources' \
  'ALTER TABLE idempotency_keys RENAME CONSTRAINT idempotency_keys_principal_id_fkey TO "Their name"'
test_that many_members_are_told ends_with 1 '^warning  multixacts .*25 percent' diagnose_only multixacts
test_that the_price_of_dropping_the_foreign_key_is_told grep 'unknown principals are accepted' "$work/said"
sql shop 'ALTER TABLE idempotency_keys DROP CONSTRAINT "Their name"'
test_that without_the_foreign_key_it_only_says_to_vacuum only_vacuums
find "$members" -name 'planted-*' -delete
test_that few_members_are_no_fault is_ok multixacts
test_that the_table_is_ok_without_its_foreign_key is_ok table
