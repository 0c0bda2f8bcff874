-- From version 1.6 to 1.7. The released functions keep their names, arguments, results, owners,
-- grants and C symbols.
--
-- The build replaces the marker line below with each CREATE and COMMENT that has changed. Write
-- only two things by hand: a DROP before the marker, and the privileges of a new function after it.
\echo Use "ALTER EXTENSION pg_idempotency UPDATE" to load this file. \quit

-- @changes@

GRANT EXECUTE ON FUNCTION
  @extschema@.idempotency_pace_retry,
  @extschema@.idempotency_end_lost_attempt,
  @extschema@.idempotency_silent_since,
  @extschema@.idempotency_count_open_cases,
  @extschema@.idempotency_stored_form,
  @extschema@.idempotency_read_request,
  @extschema@.idempotency_search_secrets
TO PUBLIC;

REVOKE ALL ON FUNCTION
  @extschema@.idempotency_resolve,
  @extschema@.idempotency_lookup,
  @extschema@.idempotency_open_cases,
  @extschema@.idempotency_stored_secrets
FROM PUBLIC;
