-- From version 1.4 to 1.5. The released functions keep their names, arguments, results, owners,
-- grants and C symbols. The build appends the files that have changed or are new.
\echo Use "ALTER EXTENSION pg_idempotency UPDATE" to load this file. \quit

-- Earlier versions relied on the default privileges for this function.
GRANT EXECUTE ON FUNCTION idempotency_maintain_partition TO PUBLIC;

COMMENT ON FUNCTION idempotency_key_of_header(text) IS
'The key that a header Idempotency-Key means, or null if the header is not valid. '
'Example: SELECT idempotency_key_of_header(''"01890a5d-ac96-7b7c-8f89-37c3d0a6c001"'');';
