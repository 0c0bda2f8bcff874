-- Handles rows of idempotency_keys that are not simply the response to one request. Such a row has
-- a label before its action, because the table cannot get another column:
--
--   (header)     the client has chosen a key that could be that of a step
--   (draft)      a response that does not spend its key, such as that to a preview, an autosave or
--                a rejected form: the same request replays it, and a changed request runs
--   (no effect)  follows (draft) if we saw no effect of that request
--   (settled)    the response that an operator has given to a request whose outcome was unknown
--
-- The extension and the SQL-only installation share these functions, which run with the privileges
-- of the calling role.

CREATE FUNCTION @extschema@.idempotency_is_of_other_kind(
  keys regclass, principal uuid, id uuid, action text, is_step boolean)
RETURNS boolean
LANGUAGE plpgsql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  labels text := '^([(](header|draft|no effect|settled)[)] )+';
  stored text;
  fingerprint bytea;
  has_request boolean;
BEGIN
  EXECUTE format('SELECT action, request_sha256 FROM %s WHERE principal_id = $1 AND key = $2', keys)
  INTO stored, fingerprint
  USING principal, id;

  -- We are called for a step. A client can compute a step's key and send it as its own key, so the
  -- stored row may be a client's. Such a row has a label, such as "(header) ", before its action.
  -- We cannot tell by comparing actions, because a step of format 2 can have the same action as its
  -- request.
  IF is_step THEN
    RETURN (stored ~ labels) IS TRUE;
  END IF;

  -- We are called for a key from a header. The stored row is a step if its action extends the given
  -- action: "POST /orders charge" is the step "charge" of "POST /orders".
  IF action IS NOT NULL THEN
    RETURN starts_with(stored, action || ' ') IS TRUE;
  END IF;

  -- idempotency_find_request passes no action that we could compare with the stored action. A
  -- step's action is its request's action, a space and the step's name. So the stored row is a step
  -- if another row has the same fingerprint, and an action that begins the stored action. An action
  -- without a space, or with a label such as "(header) ", is never that of a step.
  IF stored ~ labels OR strpos(stored, ' ') = 0 THEN
    RETURN false;
  END IF;
  EXECUTE format($query$
    SELECT EXISTS (
      SELECT FROM %s
      WHERE principal_id = $1 AND request_sha256 = $2
      AND starts_with($3, regexp_replace(action, $4, '') || ' '))$query$, keys)
  INTO has_request
  USING principal, fingerprint, stored, labels;
  RETURN has_request;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_is_of_other_kind(regclass, uuid, uuid, text, boolean) IS
'Internal: whether a client''s key has hit the row of a step, or a step that of a client''s key, '
'which can happen because a client can compute the key of a step.';

-- Deletes the draft with this key so that a changed form can claim the key, and returns the deleted
-- row as JSON in draft, so that it can be restored. A draft without an effect is not returned,
-- because the next request is more likely to be repeated than the one that it has corrected. Nor is
-- one that has the same fingerprint, or that a concurrent request has deleted first. A draft under
-- another secret may be this very request, so it does not count as a draft.
CREATE FUNCTION @extschema@.idempotency_take_draft(
  keys regclass, principal uuid, id uuid, fingerprint bytea, OUT was_draft boolean, OUT draft text)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  is_draft text := $sql$principal_id = $1 AND key = $2 AND starts_with(action, '(draft) ')$sql$;
  stored bytea;
  is_same_request boolean;
  taken record;
BEGIN
  EXECUTE format('SELECT request_sha256 FROM %s WHERE %s', keys, is_draft)
  INTO stored
  USING principal, id;
  was_draft := stored IS NOT NULL;
  IF was_draft THEN
    EXECUTE format(
      'SELECT %1$s.idempotency_is_comparable($1, $2), %1$s.idempotency_is_same_request($1, $2)',
      (SELECT relnamespace::regnamespace FROM pg_class WHERE oid = keys))
    INTO was_draft, is_same_request
    USING stored, fingerprint;
  END IF;
  IF NOT was_draft OR is_same_request THEN
    RETURN;
  END IF;

  EXECUTE format($query$
    DELETE FROM %s
    WHERE %s AND request_sha256 = $3
    RETURNING action, request_sha256, response_status, response_body, resource_id, created_at,
      expires_at$query$, keys, is_draft)
  INTO taken
  USING principal, id, stored;
  IF NOT starts_with(taken.action, '(draft) (no effect) ') THEN
    -- The body goes into the draft as a string. Otherwise a body that is the JSON value null and a
    -- missing body (SQL NULL) would look the same.
    draft := json_build_object('action', taken.action, 'request_sha256', taken.request_sha256,
      'response_status', taken.response_status, 'response_body', taken.response_body::text,
      'resource_id', taken.resource_id, 'created_at', taken.created_at,
      'expires_at', taken.expires_at);
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_take_draft(regclass, uuid, uuid, bytea) IS
'Internal: deletes a draft with this key and another fingerprint, and returns that draft.';

CREATE FUNCTION @extschema@.idempotency_end_form(
  keys regclass, principal uuid, id uuid, status integer, by_script boolean, has_effect boolean,
  replaced_draft text)
RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  -- The current request had no effect, so we bring back the draft that it replaced. For example,
  -- the first click of a double click stores a draft, and a validation request replaces that draft.
  -- The second click still has to get a replay of the first.
  IF replaced_draft IS NOT NULL AND NOT has_effect THEN
    EXECUTE format('DELETE FROM %s WHERE principal_id = $1 AND key = $2', keys) USING principal, id;
    EXECUTE format($query$
      INSERT INTO %s (principal_id, key, action, request_sha256, state, response_status,
        response_body, resource_id, created_at, expires_at)
      SELECT $1, $2, action, request_sha256, 'completed', response_status,
        response_body::jsonb, resource_id, created_at, expires_at
      FROM json_to_record($3) AS draft (
        action text, request_sha256 bytea, response_status smallint, response_body text,
        resource_id uuid, created_at timestamptz, expires_at timestamptz)$query$, keys)
    USING principal, id, replaced_draft::json;
  -- Label the row as a draft, so that the form can use its key again. We do that if a script has
  -- sent the form, because the person still sees that form, or if the request had no effect.
  ELSIF status < 300 AND by_script OR NOT has_effect THEN
    EXECUTE format($query$
      UPDATE %s
      SET action = $3 || action
      WHERE principal_id = $1 AND key = $2$query$, keys)
    USING principal, id, CASE WHEN has_effect THEN '(draft) ' ELSE '(draft) (no effect) ' END;
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_end_form(
  regclass, uuid, uuid, integer, boolean, boolean, text) IS
'Internal: makes the row of a successful form a draft, or brings back the draft that it replaced.';
