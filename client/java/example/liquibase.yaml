# Installs pg_idempotency with Liquibase. Add this changeset to db.changelog-master.yaml, and
# generate its SQL for each of our versions:
#
#     ~/pg_idempotency/migrations/migrate template --schema idempotency \
#       >src/main/resources/db/changelog/pg_idempotency.sql
#
# Spring Boot migrates at startup, so give it the login of the database's owner:
#
#     spring.liquibase.user=shop_owner
#     spring.liquibase.password=${MIGRATIONS_PASSWORD}
#
# Without splitStatements: false, Liquibase fails with "Unterminated dollar quote".
databaseChangeLog:
  - changeSet:
      id: pg_idempotency
      author: pg_idempotency
      dbms: postgresql
      runOnChange: true
      changes:
        - sqlFile:
            path: db/changelog/pg_idempotency.sql
            splitStatements: false
            stripComments: false
