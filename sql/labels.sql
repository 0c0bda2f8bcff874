-- Rows of idempotency_keys that are more than the response to one request. A label before the
-- action says so, because the table cannot get another column:
--
--   (header)   the client has chosen a key that could be that of a step
--   (draft)    the response to a preview or an autosave, which does not spend the key of its form
--
-- Both installations call these functions, with the privileges of their own caller.

CREATE FUNCTION @extschema@.idempotency_is_of_other_kind(
  keys regclass, principal uuid, id uuid, action text, is_step boolean)
RETURNS boolean
LANGUAGE plpgsql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  labels text := '^([(](header|draft)[)] )+';
  stored text;
  fingerprint bytea;
  has_request boolean;
BEGIN
  EXECUTE format('SELECT action, request_sha256 FROM %s WHERE principal_id = $1 AND key = $2', keys)
  INTO stored, fingerprint
  USING principal, id;

  -- The action of a step can be anything, since the C++ library of 1.2 used that of the request.
  IF is_step THEN
    RETURN (stored ~ labels) IS TRUE;
  END IF;

  -- All other libraries add the name of the step to the action. Those of 1.2 pass the key of a step
  -- as they pass a header, so either of the two can be the step.
  IF action IS NOT NULL THEN
    RETURN (starts_with(stored, action || ' ')
      OR starts_with(action, regexp_replace(stored, labels, '') || ' ')) IS TRUE;
  END IF;

  -- A lookup has no action. It has found a step if there is a request that the row belongs to.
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

COMMENT ON FUNCTION @extschema@.idempotency_is_of_other_kind IS
'Internal: whether a header has found the row of a step, or a step that of a header, since a '
'client can compute the key of a step.';

-- With was_draft but no draft, a concurrent request was faster.
CREATE FUNCTION @extschema@.idempotency_take_draft(
  keys regclass, principal uuid, id uuid, fingerprint bytea, OUT was_draft boolean, OUT draft text)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  is_draft text := $sql$principal_id = $1 AND key = $2 AND starts_with(action, '(draft) ')$sql$;
  taken record;
BEGIN
  EXECUTE format('SELECT EXISTS (SELECT FROM %s WHERE %s)', keys, is_draft)
  INTO was_draft
  USING principal, id;
  IF NOT was_draft THEN
    RETURN;
  END IF;

  EXECUTE format($query$
    DELETE FROM %s
    WHERE %s AND request_sha256 <> $3
    RETURNING action, request_sha256, response_status, response_body, resource_id, created_at,
      expires_at$query$, keys, is_draft)
  INTO taken
  USING principal, id, fingerprint;
  IF taken.action IS NOT NULL THEN
    -- The body is a string there, so that the JSON null stays apart from no body.
    draft := json_build_object('action', taken.action, 'request_sha256', taken.request_sha256,
      'response_status', taken.response_status, 'response_body', taken.response_body::text,
      'resource_id', taken.resource_id, 'created_at', taken.created_at,
      'expires_at', taken.expires_at);
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_take_draft IS
'Internal: deletes the draft of another request, and returns it.';

CREATE FUNCTION @extschema@.idempotency_end_form(
  keys regclass, principal uuid, id uuid, status integer, by_script boolean, has_effect boolean,
  replaced_draft text)
RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  -- A validation can come between the two clicks of a double click, and the second has to replay.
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
  -- The person still sees the form, or nothing has happened.
  ELSIF status < 300 AND (by_script OR NOT has_effect) THEN
    EXECUTE format($query$
      UPDATE %s
      SET action = '(draft) ' || action
      WHERE principal_id = $1 AND key = $2$query$, keys)
    USING principal, id;
  END IF;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_end_form IS
'Internal: makes the row of a successful form a draft, or brings back the draft that it replaced.';

GRANT EXECUTE ON FUNCTION
  @extschema@.idempotency_is_of_other_kind,
  @extschema@.idempotency_take_draft,
  @extschema@.idempotency_end_form
TO PUBLIC;
