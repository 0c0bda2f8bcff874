-- Two principals, and short names for what the tests call. Read by the test setup, and by the suites that make the tables in another way.
INSERT INTO principals (id) VALUES ('00000000-0000-7000-8000-000000000001'), ('00000000-0000-7000-8000-000000000002');

-- Two groups with access. They belong to the whole server, so an earlier database may have made them.
SELECT 'CREATE ROLE ' || name FROM unnest('{regress_services, regress_workers}'::text[]) AS name WHERE to_regrole(name) IS NULL \gexec
SELECT FROM idempotency_grant('regress_services') AS services, idempotency_grant('regress_workers', 'worker') AS workers \gset

-- Keys by number. All of them were made at 2023-07-01 00:00 UTC.
CREATE FUNCTION key(n integer) RETURNS uuid LANGUAGE sql IMMUTABLE AS $$
  SELECT ('01890ebf-d400-7b7c-8f89-' || lpad(n::text, 12, '0'))::uuid
$$;

-- begin, complete and save_final for the first principal. The request is a word, of which the fingerprint is made.
CREATE FUNCTION start(n integer, request text DEFAULT 'x', ttl interval DEFAULT NULL, at timestamptz DEFAULT NULL) RETURNS text LANGUAGE sql AS $$
  SELECT concat_ws(' ', outcome, response_status, response_body)
  FROM idempotency_begin('00000000-0000-7000-8000-000000000001', key(n), 'orders.create', sha256(request::bytea), ttl, at)
$$;
CREATE FUNCTION finish(n integer, status integer DEFAULT 204, body jsonb DEFAULT NULL) RETURNS text LANGUAGE sql AS $$
  SELECT coalesce(idempotency_complete('00000000-0000-7000-8000-000000000001', key(n), status, body)::text, 'no body')
$$;
CREATE FUNCTION refuse(n integer, status integer, body jsonb DEFAULT NULL) RETURNS text LANGUAGE sql AS $$
  SELECT concat_ws(' ', outcome, response_status, response_body)
  FROM idempotency_save_final('00000000-0000-7000-8000-000000000001', key(n), 'orders.create', sha256('x'), status, body)
$$;

-- Rows without a request.
CREATE FUNCTION add_keys(count integer, life interval, state text DEFAULT 'completed') RETURNS void LANGUAGE sql AS $$
  INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, state, expires_at)
  SELECT '00000000-0000-7000-8000-000000000001', gen_random_uuid(), 'orders.create', sha256('x'), state, now() + life
  FROM generate_series(1, count)
$$;

-- The result of a statement, or its SQLSTATE, message, detail and hint. The statement leaves nothing behind.
CREATE FUNCTION try(statement text, role name DEFAULT CURRENT_USER) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  result text;
  detail text;
  hint text;
BEGIN
  EXECUTE format('SET LOCAL ROLE %I', role);
  IF statement LIKE 'SELECT%' THEN
    EXECUTE statement INTO result;
  ELSE
    EXECUTE statement;
  END IF;
  RAISE SQLSTATE 'UNDO0';
EXCEPTION
  WHEN SQLSTATE 'UNDO0' THEN
    RETURN coalesce(result, 'ok');
  WHEN OTHERS THEN
    GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
    RETURN concat_ws(' | ', SQLSTATE, SQLERRM, nullif(detail, ''), nullif(hint, ''));
END
$$;
\ir protocol_helpers.sql
