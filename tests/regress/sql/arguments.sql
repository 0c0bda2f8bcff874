-- Bad input: each gets an SQLSTATE, a detail and a hint.
\a \t
\set SHOW_CONTEXT never
CREATE FUNCTION begin_with(arguments text) RETURNS text LANGUAGE sql AS $$
  SELECT try(format('SELECT idempotency_begin(principal_id => %L, key => key(1), %s)', '00000000-0000-7000-8000-000000000001', arguments))
$$;
SELECT begin_with(arguments) FROM (VALUES
  ($$action => NULL, request_sha256 => sha256('x')$$),
  ($$action => '', request_sha256 => sha256('x')$$),
  ($$action => 'x', request_sha256 => '\x00'$$),
  ($$action => 'x', request_sha256 => sha256('x'), ttl => '0'$$),
  ($$action => 'x', request_sha256 => sha256('x'), ttl => '300000 years'$$),
  ($$action => 'x', request_sha256 => sha256('x'), at => 'infinity'$$)) AS wrong (arguments);
SELECT try(statement) FROM (VALUES
  ($$SELECT idempotency_begin('00000000-0000-7000-8000-00000000dead', key(1), 'x', sha256('x'))$$),
  ($$SELECT idempotency_fingerprint('', '/')$$),
  ($$SELECT idempotency_fingerprint('GET', 'orders')$$),
  ($$SELECT idempotency_fingerprint('GET', '/orders?page=2')$$),
  ($$CALL idempotency_cleanup(0)$$)) AS wrong (statement);
-- Arguments that must not be NULL.
SELECT split_part(try(statement), ' | ', 2) FROM (VALUES
  ($$SELECT idempotency_begin(NULL, key(1), 'x', sha256('x'))$$),
  ($$SELECT idempotency_begin('00000000-0000-7000-8000-000000000001', NULL, 'x', sha256('x'))$$),
  ($$SELECT idempotency_begin('00000000-0000-7000-8000-000000000001', key(1), 'x', NULL)$$),
  ($$SELECT idempotency_complete('00000000-0000-7000-8000-000000000001', key(1), NULL)$$),
  ($$SELECT idempotency_save_final('00000000-0000-7000-8000-000000000001', key(1), 'x', sha256('x'), NULL)$$),
  ($$SELECT idempotency_fingerprint(NULL, '/')$$)) AS wrong (statement);
-- A long document stops for a cancelled query. PostgreSQL would raise the same error after the call, but only when setval has run.
CREATE TEMPORARY SEQUENCE returned;
SELECT setval('returned', length(idempotency_fingerprint('POST', '/',
  CASE WHEN pg_cancel_backend(pg_backend_pid()) THEN convert_to('[' || repeat('[1e-7,"abcdefgh"],', 20000) || '0]', 'UTF8') END)));
SELECT is_called FROM returned;
DROP FUNCTION begin_with;
