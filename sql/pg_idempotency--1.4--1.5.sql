-- From version 1.4 to 1.5. The released functions keep their names, arguments, results, owners,
-- grants and C symbols.
\echo Use "ALTER EXTENSION pg_idempotency UPDATE" to load this file. \quit
