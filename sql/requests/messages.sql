-- What handle_once in C++, Go and Java calls before and after its callback: the two statements of
-- docs/external.md, under the principal of messages, which the first message adds.
--
-- None of these functions sets search_path, because the application's triggers on our tables may
-- need the caller's. So the names of functions are qualified.

-- Row-level security on our table reads app.principal. The application's policies may read it too,
-- so we change it only between these two functions. Each returns its argument, so that a call can
-- be nested between them, which fixes the order of the three.
CREATE FUNCTION @extschema@.idempotency_switch_principal(principal uuid)
RETURNS uuid
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
AS $$
DECLARE
  earlier text := pg_catalog.current_setting('app.principal', true);
  ignored text; -- an assignment takes less time than PERFORM
BEGIN
  ignored := pg_catalog.set_config('idempotency_claim.earlier_principal', earlier, true);
  ignored := pg_catalog.set_config('app.principal', principal::text, true);
  RETURN principal;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_switch_principal(uuid) IS
'Internal: sets the principal for row-level security until idempotency_restore_principal.';

CREATE FUNCTION @extschema@.idempotency_restore_principal(result text)
RETURNS text
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
AS $$
DECLARE
  earlier text := pg_catalog.current_setting('idempotency_claim.earlier_principal');
  ignored text;
BEGIN
  ignored := pg_catalog.set_config('app.principal', earlier, true);
  RETURN result;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_restore_principal(text) IS
'Internal: undoes idempotency_switch_principal.';

-- The service's role may not read the table principals, but a stored key proves that its principal
-- is there. After a renaming of our schema, the name below may be another role's, so we say false.
-- Citus cannot run this query with a forced generic plan.
CREATE FUNCTION @extschema@.idempotency_has_keys(home regnamespace, principal uuid)
RETURNS boolean
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET enable_seqscan = off
SET jit = off
SET plan_cache_mode = auto
AS $$
BEGIN
  IF home::oid IS DISTINCT FROM pg_catalog.to_regnamespace('@extschema@')::oid THEN
    RETURN false;
  END IF;
  RETURN EXISTS (SELECT FROM @extschema@.idempotency_keys WHERE principal_id = principal);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_has_keys(regnamespace, uuid) IS
'Internal: true only if a principal has a stored key.';

-- Only idempotency_open can add a principal for the service's role, so we open a request with a
-- random key. If the principal is there already, that claims the key, which we roll back.
CREATE FUNCTION @extschema@.idempotency_add_message_principal(home regnamespace, principal uuid)
RETURNS uuid
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
AS $$
DECLARE
  request jsonb := pg_catalog.jsonb_build_object(
    'user', principal, 'key', pg_catalog.gen_random_uuid(), 'key_format', 'uuid',
    'action', 'messages', 'fingerprint', pg_catalog.repeat('0', 64));
  lock_timeout text := pg_catalog.current_setting('lock_timeout');
  wait_timeout interval;
  -- The extension lacks this function. The caller may be unable to read pg_extension.
  is_extension boolean :=
    pg_catalog.to_regproc(pg_catalog.format('%s.idempotency_has_principal', home)) IS NULL;
  is_there boolean;
  opened record;
BEGIN
  -- After that claim, the extension would treat the consumer as an HTTP handler, which must not
  -- write after its rollback. So it first looks up an unused key, which gives a 401 without the
  -- principal. The SQL-only installation has no such rule, and cannot always see its principals.
  IF is_extension THEN
    EXECUTE pg_catalog.format(
      'SELECT status IS NULL FROM %s.idempotency_find_request($1, $2)', home)
    INTO is_there
    USING principal, text '00000000-0000-7000-8000-000000000000';
    IF is_there THEN
      RETURN principal;
    END IF;
  END IF;
  -- The first message's row in principals is invisible until that message commits.
  IF lock_timeout = '0' THEN
    EXECUTE pg_catalog.format('SELECT %s.idempotency_setting($1)', home)
    INTO wait_timeout
    USING text 'wait_timeout';
    PERFORM pg_catalog.set_config(
      'lock_timeout', pg_catalog.ceil(1000 * extract(epoch FROM wait_timeout))::text, true);
  END IF;
  BEGIN
    EXECUTE pg_catalog.format('SELECT * FROM %s.idempotency_open($1)', home)
    INTO opened
    USING request;
    IF opened.next = 'run' THEN
      RAISE SQLSTATE 'IK000';
    END IF;
  EXCEPTION WHEN SQLSTATE 'IK000' THEN
    NULL;
  WHEN lock_not_available THEN
    RAISE SQLSTATE 'IK001' USING
      MESSAGE = 'the first message of this database is still running',
      DETAIL = 'All messages share a row in principals, which its transaction is adding.',
      HINT = 'Roll back, and handle this message again later.';
  END;
  IF opened.status = 401 THEN
    RAISE foreign_key_violation USING
      MESSAGE = pg_catalog.format('messages need a row with the id %s in principals', principal),
      DETAIL = 'It could not be added, because that table belongs to the application.',
      HINT = 'Insert it once, with the values that your table requires. '
        'See docs/external.md#messages.';
  END IF;
  PERFORM pg_catalog.set_config('lock_timeout', lock_timeout, true);
  RETURN principal;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_add_message_principal(regnamespace, uuid) IS
'Internal: adds the principal of messages if it is missing, or raises an error that names it.';

-- The next two bodies are standard SQL (RETURN), so PostgreSQL resolves their names at creation,
-- and they survive a renaming of our schema. Each is a single expression, which the planner puts
-- into the caller's statement. A subquery would be planned again at every call.
--
-- We read the outcome through JSON, because (...).outcome would depend on a column of the result's
-- type in the SQL-only installation. Citus takes that for a cycle, and refuses every GRANT.
CREATE FUNCTION @extschema@.idempotency_begin_message(
  key uuid, consumer text, payload_sha256 bytea, ttl interval)
RETURNS text
LANGUAGE sql VOLATILE PARALLEL UNSAFE
RETURN @extschema@.idempotency_restore_principal(pg_catalog.row_to_json(
  @extschema@.idempotency_begin(
    CASE
      WHEN @extschema@.idempotency_has_keys('@extschema@'::pg_catalog.regnamespace,
        @extschema@.idempotency_switch_principal(
          @extschema@.idempotency_key(VARIADIC ARRAY['messages'])))
      THEN @extschema@.idempotency_key(VARIADIC ARRAY['messages'])
      ELSE @extschema@.idempotency_add_message_principal('@extschema@'::pg_catalog.regnamespace,
        @extschema@.idempotency_key(VARIADIC ARRAY['messages']))
    END,
    key, consumer, payload_sha256, ttl)
  ) ->> text 'outcome');

COMMENT ON FUNCTION @extschema@.idempotency_begin_message(uuid, text, bytea, interval) IS
'Internal: claims the key of a message, and returns the outcome of idempotency_begin.';

CREATE FUNCTION @extschema@.idempotency_complete_message(key uuid)
RETURNS text
LANGUAGE sql VOLATILE PARALLEL UNSAFE
RETURN @extschema@.idempotency_restore_principal(
  @extschema@.idempotency_complete(
    @extschema@.idempotency_switch_principal(
      @extschema@.idempotency_key(VARIADIC ARRAY['messages'])),
    key, 204)::text);

COMMENT ON FUNCTION @extschema@.idempotency_complete_message(uuid) IS
'Internal: completes the key of a message, and returns null.';
