-- The parts that idempotency_open and idempotency_close share: the checks of their arguments, and
-- their result. docs/protocol.md describes both functions.

-- Raises an error unless the JSON object has only known members of the right types. kinds maps each
-- known member to its type, in the words that the error uses, as in {"status": "a number"}.
CREATE FUNCTION @extschema@.idempotency_check_members(argument text, object jsonb, kinds jsonb)
RETURNS void
LANGUAGE plpgsql IMMUTABLE
AS $$
DECLARE
  name text;
  value jsonb;
  kind text;
BEGIN
  IF jsonb_typeof(object) IS DISTINCT FROM 'object' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = argument || ' must be a JSON object',
      HINT = 'docs/protocol.md lists the members.';
  END IF;
  FOR name, value IN SELECT * FROM jsonb_each(object) LOOP
    kind := CASE jsonb_typeof(value)
      WHEN 'string' THEN 'a string'
      WHEN 'number' THEN 'a number'
      WHEN 'boolean' THEN 'true or false'
      WHEN 'object' THEN 'an object'
      WHEN 'array' THEN
        CASE WHEN NOT value @? 'strict $[*] ? (@.type() != "string")' THEN 'an array of strings' END
    END;
    IF value = 'null' OR kind = kinds ->> name THEN
      CONTINUE;
    ELSIF kinds ? name THEN
      PERFORM @extschema@.idempotency_refuse_member(argument, name, kinds ->> name);
    END IF;
    RAISE invalid_parameter_value USING
      MESSAGE = format('%s has the unknown member "%s"', argument, name),
      DETAIL = 'The library may be newer than the functions in this database.',
      HINT = 'Correct the name, or update pg_idempotency in this database.';
  END LOOP;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_check_members(text, jsonb, jsonb) IS
'Internal: refuses an argument that is not an object of known members.';

-- The next two functions always raise. They return text, so that they can stand in an expression.
CREATE FUNCTION @extschema@.idempotency_refuse_member(argument text, name text, expected text)
RETURNS text
LANGUAGE plpgsql
AS $$
BEGIN
  RAISE invalid_parameter_value USING
    MESSAGE = format('the member "%s" of %s must be %s', name, argument, expected),
    HINT = 'docs/protocol.md lists the members.';
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_refuse_member(text, text, text) IS
'Internal: raises the error for a member of a JSON argument that has a wrong value.';

CREATE FUNCTION @extschema@.idempotency_miss_member(argument text, name text)
RETURNS text
LANGUAGE plpgsql
AS $$
BEGIN
  RAISE null_value_not_allowed USING
    MESSAGE = format('%s needs the member "%s"', argument, name),
    HINT = 'docs/protocol.md lists the members.';
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_miss_member(text, text) IS
'Internal: raises the error for a member that a JSON argument lacks.';

CREATE FUNCTION @extschema@.idempotency_fingerprint_of(name text, digits text)
RETURNS bytea
LANGUAGE plpgsql
AS $$
BEGIN
  IF length(digits) = 64 AND btrim(convert_to(digits, 'UTF8'), '0123456789abcdefABCDEF') = '' THEN
    RETURN decode(digits, 'hex');
  END IF;
  RETURN @extschema@.idempotency_refuse_member('request', name, '64 hexadecimal digits');
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_fingerprint_of(text, text) IS
'Internal: reads a fingerprint from 64 hexadecimal digits.';

CREATE FUNCTION @extschema@.idempotency_with_response(
  step text, response @extschema@.idempotency_http_response)
RETURNS @extschema@.idempotency_next
LANGUAGE plpgsql
AS $$
BEGIN
  RETURN (step, response.status, response.headers,
    coalesce(response.binary_body, convert_to(response.body, 'UTF8')), NULL::json);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_with_response(
  text, @extschema@.idempotency_http_response) IS
'Internal: makes the result of idempotency_open or idempotency_close from a step and a response.';

CREATE FUNCTION @extschema@.idempotency_jsonb(document text)
RETURNS jsonb
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
RETURN document::pg_catalog.jsonb;
