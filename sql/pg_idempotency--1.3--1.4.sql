-- From version 1.3 to 1.4. The released functions keep their names, arguments, results, owners, grants and C symbols.
-- The build appends the functions of shared.sql and install.sql.
\echo Use "ALTER EXTENSION pg_idempotency UPDATE" to load this file. \quit
