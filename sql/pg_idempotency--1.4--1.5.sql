-- From version 1.4 to 1.5. The released functions keep their names, arguments, results, owners,
-- grants and C symbols. The build appends the files that have changed or are new.
\echo Use "ALTER EXTENSION pg_idempotency UPDATE" to load this file. \quit

-- Earlier versions relied on the default privileges for this function.
GRANT EXECUTE ON FUNCTION idempotency_maintain_partition TO PUBLIC;
