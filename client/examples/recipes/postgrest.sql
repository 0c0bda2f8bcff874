-- Adds Idempotency-Key to the functions that PostgREST offers below /rpc, but not to direct writes
-- to tables and views. It is tested against a simulation, and has not run on PostgREST or Supabase.
--
-- If you have not installed pg_idempotency yet, give it a schema of its own, and schedule the
-- cleanup (docs/operating.md). Then run this file once, as the same role:
--
--     migrations/migrate portable dbname=shop --schema idempotency
--
-- The functions below restrict users to their own keys. So that nobody can bypass them, never call
-- idempotency_grant for a token's role, keep the schemas idempotency and keyed out of PostgREST's
-- db-schemas, and let only trusted roles create objects in idempotency.
--
-- Your function passes all its arguments to keyed.claim first, and returns every result as json
-- through keyed.store:
--
--     CREATE FUNCTION create_order(sku text, quantity integer) RETURNS json LANGUAGE plpgsql AS $$
--     DECLARE
--       result json := keyed.claim(json_build_array(sku, quantity));
--     BEGIN
--       IF result IS NOT NULL THEN
--         RETURN result;
--       END IF;
--       INSERT INTO orders (sku, quantity) VALUES (sku, quantity)
--       RETURNING to_json(orders) INTO result;
--       RETURN keyed.store(result);
--     END
--     $$;
--     REVOKE ALL ON FUNCTION create_order(text, integer) FROM PUBLIC;
--     GRANT EXECUTE ON FUNCTION create_order(text, integer) TO authenticated;
--
-- keyed.claim and keyed.store use the keys with that role's privileges, and only for the user in
-- the token's claim sub. Your function keeps its arguments, its role and its row-level security.
-- If your tokens have other roles, add them to the check below and to both grants at the end.
--
-- An installation in the schema public works too, but /rpc then offers all its functions.
--
-- A request with a key ends in one of these ways:
--
-- - Your function returns a success, or a final error such as 409 in response.status. Its writes
--   commit, and a retry gets its status, its result and its headers, except for cookies.
-- - It sets another status, such as 429 or 503. Everything is rolled back, and a retry runs. The
--   client gets that status, with the result in details. A 307 becomes a 500.
-- - It raises an error, or returns without keyed.store. Everything is rolled back, and a retry
--   runs.
-- - It calls another function that calls keyed.claim. The client gets a 500, so move the shared
--   work into a function without that call.
-- - The first request is still running. The retry waits, and then gets the stored response or a
--   409. If statement_timeout ends the wait first, the retry gets a 500.
-- - The key is malformed (400) or belongs to other arguments (422), or the token has no sub (401).
BEGIN;
SET LOCAL search_path = pg_catalog, pg_temp;

DO $$
DECLARE
  home regnamespace;
  tables text;
  roles text;
BEGIN
  -- The functions below keep this search path: only the installation, and temporary tables last.
  SELECT pronamespace INTO STRICT home FROM pg_proc WHERE proname = 'idempotency_open';
  -- Whoever can create functions in that schema could have them run with our privileges.
  IF current_setting('is_superuser')::boolean AND EXISTS (
    SELECT FROM pg_roles
    WHERE rolname <> 'pg_database_owner' AND has_schema_privilege(oid, home, 'CREATE')
    AND NOT pg_has_role(oid, CURRENT_USER, 'MEMBER'))
  THEN
    RAISE 'other roles can create functions in the schema %', home USING HINT =
      'Run this file as a role that is not a superuser, has access through idempotency_grant, '
      'and may create a schema.';
  END IF;
  PERFORM set_config('search_path', home || ', pg_temp', true);

  -- Stop if a token can reach the tables, for example after GRANT ALL ON ALL TABLES.
  SELECT string_agg(DISTINCT format('%I.%I', schemaname, tablename), ', '),
    string_agg(DISTINCT rolname, ', ')
  INTO tables, roles
  FROM pg_tables, pg_roles
  WHERE schemaname = current_schema
  AND tablename ~ '^(idempotency_keys.*|idempotency_settings|principals)$'
  AND rolname IN ('anon', 'authenticated')
  AND has_table_privilege(rolname, format('%I.%I', schemaname, tablename), CASE
    WHEN tablename LIKE 'idempotency_keys%' THEN 'SELECT, INSERT, UPDATE, DELETE, TRUNCATE'
    ELSE 'INSERT, UPDATE, DELETE, TRUNCATE'
  END);
  IF tables IS NOT NULL THEN
    RAISE 'a token can read or change the keys of other users' USING HINT = format(
      'Run: REVOKE ALL ON %s FROM %s;', tables, roles);
  END IF;
END
$$;

CREATE SCHEMA keyed;

-- Returns null if the operation has to run. Otherwise, sets the status and the headers of a replay
-- or of an error, and returns its body.
CREATE FUNCTION keyed.claim(arguments json) RETURNS json
LANGUAGE plpgsql SECURITY DEFINER SET search_path FROM CURRENT AS $$
DECLARE
  key text := nullif(current_setting('request.headers', true), '')::json ->> 'idempotency-key';
  user_id text := nullif(current_setting('request.jwt.claims', true), '')::json ->> 'sub';
  path text := current_setting('request.path', true);
  request jsonb;
  reply record;
BEGIN
  IF key IS NULL THEN
    RETURN NULL;
  ELSIF coalesce(user_id, '') = '' THEN
    RAISE SQLSTATE 'PT401' USING MESSAGE = 'Idempotency-Key needs a token with the claim sub';
  ELSIF current_setting('keyed.claim', true) <> '' THEN
    RAISE SQLSTATE 'PT500' USING MESSAGE = 'a request can call keyed.claim only once';
  END IF;

  request := jsonb_build_object('user', user_id, 'key', key, 'action', path,
    'fingerprint', encode(idempotency_fingerprint('POST', path, arguments::text), 'hex'));
  reply := idempotency_open(request);
  IF reply.next = 'commit_and_again' THEN -- a new user, whose row commits with this request
    reply := idempotency_open(request);
  END IF;
  PERFORM set_config('keyed.claim', coalesce(reply.claim, '{}')::text, true);
  IF reply.next = 'run' THEN
    RETURN NULL;
  ELSIF reply.next <> 'send' THEN
    RAISE SQLSTATE 'PT500' USING MESSAGE = 'the user could not be added to principals';
  END IF;

  PERFORM set_config('response.status', reply.status::text, true),
    set_config('response.headers', json_agg(json_build_object(name, value))::text, true)
  FROM json_each_text(reply.headers) AS header (name, value);
  RETURN coalesce(convert_from(reply.body, 'UTF8'), 'null');
END
$$;

-- Stores the result with the status and the headers that the operation has set. Returns the result
-- as a retry will get it.
CREATE FUNCTION keyed.store(result json) RETURNS json
LANGUAGE plpgsql SECURITY DEFINER SET search_path FROM CURRENT AS $$
DECLARE
  principal uuid := nullif(current_setting('keyed.claim', true), '')::json ->> 'principal_id';
  key text := nullif(current_setting('request.headers', true), '')::json ->> 'idempotency-key';
  status integer := coalesce(nullif(current_setting('response.status', true), ''), '200');
  lines json := nullif(current_setting('response.headers', true), '');
  headers jsonb;
  reply record;
BEGIN
  IF principal IS NULL THEN
    RETURN result;
  END IF;

  SELECT jsonb_build_object('Content-Type', 'application/json')
    || coalesce(jsonb_object_agg(name, value), '{}')
  INTO headers
  FROM (
    SELECT initcap(name), string_agg(value, ', ')
    FROM json_array_elements(lines) AS list (line), json_each_text(line) AS header (name, value)
    GROUP BY 1) AS header (name, value);
  reply := idempotency_end_with_headers(
    principal, key, status, coalesce(result, 'null')::text, headers => headers::json);
  IF NOT reply.stored THEN -- PostgREST would commit, whatever the status is
    RAISE SQLSTATE 'PGRST' USING
      MESSAGE = json_build_object('code', coalesce(result ->> 'code', 'rolled_back'),
        'message', format('the status %s is not stored', status), 'details', result::text),
      DETAIL = json_build_object('status', CASE WHEN status < 400 THEN 500 ELSE status END,
        'headers', headers - 'Content-Type' - 'Set-Cookie');
  END IF;
  RETURN reply.body;
END
$$;

REVOKE ALL ON FUNCTION keyed.claim, keyed.store FROM PUBLIC;
GRANT USAGE ON SCHEMA keyed TO authenticated;
GRANT EXECUTE ON FUNCTION keyed.claim, keyed.store TO authenticated;

COMMIT;
