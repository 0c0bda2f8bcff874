-- Prints for each status whether idempotency_complete and idempotency_end_request store it.
-- C++ and SQL each have a list of final statuses, and run.sh compares the two outputs.
BEGIN;

CREATE FUNCTION pg_temp.started_key(principal uuid)
RETURNS uuid
LANGUAGE plpgsql
AS $$
DECLARE
  key uuid := gen_random_uuid();
BEGIN
  PERFORM idempotency_begin(principal, key, 'a', sha256('x'));
  RETURN key;
END
$$;

CREATE FUNCTION pg_temp.outcome_of_complete(principal uuid, status integer)
RETURNS text
LANGUAGE plpgsql
AS $$
DECLARE
  detail text;
BEGIN
  PERFORM idempotency_complete(principal, pg_temp.started_key(principal), status);
  RETURN 'stored';
EXCEPTION WHEN SQLSTATE 'IK004' THEN
  GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL;
  RETURN detail;
END
$$;

SET LOCAL idempotency.key_format = 'uuid';
INSERT INTO principals VALUES (gen_random_uuid()) RETURNING id AS principal \gset

SELECT status, pg_temp.outcome_of_complete(:'principal', status), ended.stored
FROM generate_series(0, 999) AS status,
  idempotency_end_request(:'principal', pg_temp.started_key(:'principal')::text, status) AS ended
ORDER BY status;

ROLLBACK;
