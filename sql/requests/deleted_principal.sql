-- A handler can delete the principal of its own request, as "delete my account" does if principals
-- is the application's table. The foreign key then deletes the running key too, so nothing is left
-- to stop a retry. Both installations call these functions when the row of a key is missing.

CREATE FUNCTION @extschema@.idempotency_principal_is_deleted(keys regclass, principal uuid)
RETURNS boolean
LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  -- The caller may not be allowed to read principals. So we insert a key on trial, and see whether
  -- the foreign key refuses it.
  EXECUTE format($query$
    INSERT INTO %s (principal_id, key, action, request_sha256, expires_at)
    VALUES ($1, $2, '', '', '-infinity')$query$, keys)
  USING principal, gen_random_uuid();
  RAISE SQLSTATE 'IK000'; -- rolls the INSERT back
EXCEPTION
  WHEN foreign_key_violation THEN RETURN true;
  WHEN OTHERS THEN RETURN false;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_principal_is_deleted(regclass, uuid) IS
'Internal: whether the table of keys would refuse a key of this principal.';

-- Raises an error if a retry could run the handler again after the handler has deleted its own
-- principal. claim is the result of idempotency_open. It is null if we are called from a function
-- that has no such argument, such as idempotency_complete.
CREATE FUNCTION @extschema@.idempotency_require_no_retry(
  home regnamespace, principal uuid, claim jsonb)
RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
-- We call idempotency_add_principal only to see whether it works, and roll the call back. So hide
-- the warning that it gives if it fails.
SET client_min_messages = error
AS $$
DECLARE
  message constant text := 'the request has deleted its own principal';
  retry_can_add boolean;
BEGIN
  IF claim IS NULL OR claim ? 'step_key' THEN
    RAISE SQLSTATE 'IK003' USING
      MESSAGE = message,
      DETAIL = 'The idempotency key was deleted with the principal, '
        'so its result cannot be stored.',
      HINT = 'Delete the principal after the key is completed, and never in a step.';
  ELSIF claim -> 'create_principal' = 'false' THEN
    RETURN;
  END IF;

  BEGIN
    EXECUTE format(
      'SELECT %1$s.idempotency_adds_as_owner() OR %1$s.idempotency_add_principal($1)', home)
    INTO retry_can_add
    USING principal;
    RAISE SQLSTATE 'IK000'; -- rolls back the principal that was added on trial
  EXCEPTION WHEN SQLSTATE 'IK000' THEN
    NULL;
  END;
  IF retry_can_add THEN
    RAISE SQLSTATE 'IK003' USING
      MESSAGE = message,
      DETAIL = 'The idempotency key was deleted with the principal. '
        'A retry would add the principal again, and run the handler a second time.',
      HINT = 'Switch create_principal off for this route, or delete the principal in a hook.';
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_require_no_retry(regnamespace, uuid, jsonb) IS
'Internal: raises IK003 for a request that has deleted its principal, unless its retry is sure to '
'get a 401.';
