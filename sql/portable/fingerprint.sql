-- The fingerprint in PL/pgSQL: canonical JSON (RFC 8785). A function here uses LANGUAGE sql only
-- if the planner inlines it, because PostgreSQL would plan any other again in each request.

CREATE FUNCTION @extschema@.idempotency_canonical_number(number text)
RETURNS text
LANGUAGE plpgsql IMMUTABLE
AS $$
DECLARE
  value double precision;
  sign text := CASE WHEN number LIKE '-%' THEN '-' ELSE '' END;
  parts text[];
  digits text;
  point integer; -- the value is 0.DIGITS times ten to the power of point
  shorter text;
BEGIN
  IF left(number, 17) ~ '^(0|-?[1-9][0-9]{0,14})$' THEN -- a pattern copies all of its text
    RETURN number;
  END IF;
  BEGIN
    value := abs(number::double precision);
  EXCEPTION WHEN numeric_value_out_of_range THEN
    IF number ~ '[eE]-' OR number ~ '^-?0[.]0[^eE]*$' THEN
      RETURN '0';
    END IF;
    RAISE;
  END;
  IF value = 0 THEN
    RETURN '0';
  END IF;
  parts := regexp_match(value::text, '^([0-9]+)[.]?([0-9]*)e?(.*)$');
  digits := ltrim(parts[1] || parts[2], '0');
  point := length(digits) - length(parts[2]) + coalesce(nullif(parts[3], ''), '0')::integer;
  digits := rtrim(digits, '0');
  -- RFC 8785 needs the shortest decimal that reads back as the same double. A decimal exactly half
  -- way between two doubles reads back as the even double, but PostgreSQL avoids such a decimal,
  -- and prints more digits. So we round off one digit, and use the result if it is still the same
  -- double.
  shorter := round(('0.' || digits)::numeric, greatest(length(digits) - 1, 1));
  IF length(digits) > 15
    AND point < 300
    AND (shorter || 'e' || point)::double precision = value
  THEN
    point := point + left(shorter, 1)::integer;
    digits := trim('0' FROM replace(shorter, '.', ''));
  END IF;
  RETURN sign || CASE
    WHEN point BETWEEN 1 AND 21 THEN rpad(left(digits, point), point, '0')
      || coalesce('.' || nullif(substr(digits, point + 1), ''), '')
    WHEN point BETWEEN -5 AND 0 THEN '0.' || repeat('0', -point) || digits
    ELSE left(digits, 1)
      || coalesce('.' || nullif(substr(digits, 2), ''), '')
      || 'e' || CASE WHEN point > 0 THEN '+' ELSE '' END || point - 1
  END;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_canonical_number(text) IS
'Internal: the shortest digits of the double nearest to a number, laid out as in ECMAScript.';

CREATE FUNCTION @extschema@.idempotency_significant_digits(number text)
RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE
AS $$
BEGIN
  number := split_part(split_part(number, 'e', 1), 'E', 1);
  -- For text, btrim would need 12 bytes for each character.
  RETURN encode(btrim(convert_to(replace(number, '.', ''), 'UTF8'), '-0'::bytea), 'escape');
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_significant_digits(text) IS
'Internal: the digits of a JSON number, without its exponent and without zeros at either end.';

-- A number is long if it has more than 15 significant digits, and loses some as a double.
CREATE FUNCTION @extschema@.idempotency_exact_number(number text)
RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE
AS $$
DECLARE
  rounded text := @extschema@.idempotency_canonical_number(number);
  digits text := @extschema@.idempotency_significant_digits(number);
BEGIN
  IF length(digits) > 15 AND digits <> @extschema@.idempotency_significant_digits(rounded) THEN
    RETURN '"' || digits || '"';
  END IF;
  RETURN rounded;
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_exact_number(text) IS
'Internal: a string of the significant digits of a long number, or else its canonical form.';

-- Writes a string as JSON. PostgreSQL's type text cannot hold U+0000, so idempotency_canonical_json
-- has replaced U+0000 with U+0001 U+0001, and U+0001 with U+0001 U+0002. This function reverses
-- those two replacements.
CREATE FUNCTION @extschema@.idempotency_canonical_string(value text)
RETURNS text
LANGUAGE plpgsql IMMUTABLE
AS $$
BEGIN
  IF strpos(value, E'\u0001') = 0 THEN
    RETURN to_json(value)::text;
  END IF;
  RETURN (
    SELECT '"' || string_agg(substr(part, 2, length(part) - 2), E'\\u0000' ORDER BY number) || '"'
    FROM (
      SELECT to_json(replace(part, E'\u0001\u0002', E'\u0001'))::text AS part, number
      FROM string_to_table(value, E'\u0001\u0001') WITH ORDINALITY AS parts (part, number)
    ) AS escaped);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_canonical_string(text) IS
'Internal: writes a string as canonical JSON.';

-- Members are ordered by their UTF-16 code units: characters from U+E000 to U+FFFF come last.
CREATE FUNCTION @extschema@.idempotency_canonical_sort_key(name text)
RETURNS text
LANGUAGE plpgsql IMMUTABLE
AS $$
BEGIN
  RETURN (
    SELECT string_agg(
      chr(CASE
        WHEN code < 57344 THEN code
        WHEN code < 65536 THEN code + 1048576
        ELSE code - 8192
      END),
      '' ORDER BY number)
    FROM (
      SELECT ascii(c) AS code, number
      FROM string_to_table(name, NULL) WITH ORDINALITY AS characters (c, number)
    ) AS codes);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_canonical_sort_key(text) IS
'Internal: a text whose bytes sort as the name of a member does in canonical JSON.';

-- Most values are already canonical, and this test takes less time than a call to write one. The
-- planner inlines it. A decimal has at most 15 digits, no zero at its end, and is at least 0.1.
CREATE FUNCTION @extschema@.idempotency_is_canonical(value json)
RETURNS boolean
LANGUAGE sql STABLE PARALLEL SAFE
RETURN CASE
  WHEN pg_column_size(value) > 1000 THEN false
  WHEN starts_with(value::text, '"') THEN strpos(value::text, E'\\') = 0
  WHEN octet_length(value::text) > 15 THEN false
  ELSE value::text
    ~ '^(true|false|null|0|-?[1-9][0-9]*([.][0-9]*[1-9])?|-?0[.]([1-9][0-9]*)?[1-9])$'
END;

COMMENT ON FUNCTION @extschema@.idempotency_is_canonical(json) IS
'Internal: whether a member or an element is a short value that is written in its canonical form.';

-- Writes a value in one pass over its tokens. That is slower for most documents than the next
-- function, but takes no longer for deep ones. It keeps the tokens on a stack, and each closing
-- brace replaces those of its object with their sorted text.
CREATE FUNCTION @extschema@.idempotency_canonical_tokens(
  value json, depth integer, is_exact boolean)
RETURNS text
LANGUAGE plpgsql IMMUTABLE
SET plan_cache_mode = force_generic_plan -- a custom plan would copy the stack
AS $$
DECLARE
  max_depth CONSTANT integer := 500; -- another limit would change the fingerprints of stored keys
  token text;
  previous_token text;
  -- The stack has three columns. An entry's member is the index of the name that it belongs to.
  texts text[];
  names text[];
  members integer[];
  top integer := 0;
  member integer := 0;
  braces integer[]; -- for each depth, the index of the opening brace
  has_duplicate boolean;
BEGIN
  FOR token IN
    SELECT whole[1]
    FROM regexp_matches(value::text, $re$"(?:[^"\\]|\\.)*"|[][{},:]|[-+.0-9a-zE]+$re$, 'g') AS whole
  LOOP
    IF token IN (']', '}') THEN
      depth := depth - 1;
    ELSIF depth > max_depth THEN
      RAISE statement_too_complex USING MESSAGE = 'nesting too deep';
    ELSIF token IN ('[', '{') THEN
      braces[depth] := top + 1;
      depth := depth + 1;
    ELSIF token = ':' THEN -- the last token was a name, and the one before it a comma or a brace
      member := top;
      members[top] := top;
      names[top] := previous_token::json #>> '{}';
      texts[top - 1] := '';
    ELSIF token <> ',' THEN
      previous_token := token;
      IF NOT @extschema@.idempotency_is_canonical(token::json) THEN
        token := @extschema@.idempotency_canonical_value(token::json, 1, is_exact);
      END IF;
    END IF;

    IF token = '}' THEN
      SELECT
        '{' || coalesce(string_agg(canonical, ',' ORDER BY CASE
          WHEN name !~ E'[\\uE000-\\U0010FFFF]' THEN name
          ELSE @extschema@.idempotency_canonical_sort_key(name)
        END COLLATE "C"), '') || '}',
        count(*) > count(DISTINCT name)
      INTO token, has_duplicate
      FROM (
        SELECT names[members[n]] AS name, string_agg(texts[n], '' ORDER BY n) AS canonical
        FROM generate_series(braces[depth] + 1, top) AS n
        GROUP BY members[n]) AS object_members;
      IF has_duplicate THEN
        RAISE duplicate_json_object_key_value USING MESSAGE = 'duplicate member name';
      END IF;
      FOR n IN braces[depth]..top LOOP
        texts[n] := NULL;
      END LOOP;
      top := braces[depth] - 1;
      member := members[top + 1];
    END IF;
    top := top + 1;
    texts[top] := token;
    members[top] := member;
  END LOOP;
  RETURN array_to_string(texts, '');
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_canonical_tokens(json, integer, boolean) IS
'Internal: writes a deeply nested JSON value as canonical JSON.';

-- Each level of a recursion holds copies of its text, so a plain recursion would need depth times
-- size in memory. Here a child with more than half of the text leaves a gap, which the next round
-- of the loop fills. The function calls itself only for the other children, so the text halves with
-- each call. Short children never leave a gap, because a call is faster. Each level parses its text
-- again, so below the sixteenth level we go by tokens.
CREATE FUNCTION @extschema@.idempotency_canonical_value(
  value json, depth integer, is_exact boolean)
RETURNS text
LANGUAGE plpgsql IMMUTABLE
AS $$
DECLARE
  gap CONSTANT text := E'\x01'; -- canonical JSON has no control characters
  before_gap text;
  after_gap text;
  size_limit integer; -- at most one child is larger
  large_child json;
  canonical text;
  has_duplicate boolean;
BEGIN
  LOOP
    IF depth > 16 AND json_typeof(value) IN ('object', 'array') THEN
      canonical := @extschema@.idempotency_canonical_tokens(value, depth, is_exact);
      EXIT;
    END IF;
    CASE json_typeof(value)
      WHEN 'string' THEN
        canonical := @extschema@.idempotency_canonical_string(value #>> '{}');
        EXIT;
      WHEN 'number' THEN
        -- btrim would need 12 bytes for each character.
        canonical := translate(value::text, E' \t\n\r', '');
        IF is_exact THEN
          canonical := @extschema@.idempotency_exact_number(canonical);
        ELSE
          canonical := @extschema@.idempotency_canonical_number(canonical);
        END IF;
        EXIT;
      WHEN 'object' THEN
        size_limit := octet_length(value::text) / 2 + 200;
        SELECT
          '{' || coalesce(string_agg(
            CASE
              WHEN strpos(name, E'\u0001') = 0 THEN to_json(name)::text
              ELSE @extschema@.idempotency_canonical_string(name)
            END || ':' || CASE
              WHEN pg_column_size(member) > size_limit THEN gap
              WHEN @extschema@.idempotency_is_canonical(member) THEN member::text
              ELSE @extschema@.idempotency_canonical_value(member, depth + 1, is_exact)
            END,
            ','
            ORDER BY CASE
              WHEN name !~ E'[\\uE000-\\U0010FFFF]' THEN name
              ELSE @extschema@.idempotency_canonical_sort_key(name)
            END COLLATE "C"), '') || '}',
          (array_agg(member) FILTER (WHERE pg_column_size(member) > size_limit))[1],
          count(*) > count(DISTINCT name)
        INTO canonical, large_child, has_duplicate
        FROM json_each(value) AS members (name, member);
        IF has_duplicate THEN
          RAISE duplicate_json_object_key_value USING MESSAGE = 'duplicate member name';
        END IF;
      WHEN 'array' THEN
        size_limit := octet_length(value::text) / 2 + 200;
        SELECT
          '[' || coalesce(string_agg(
            CASE
              WHEN pg_column_size(item) > size_limit THEN gap
              WHEN @extschema@.idempotency_is_canonical(item) THEN item::text
              ELSE @extschema@.idempotency_canonical_value(item, depth + 1, is_exact)
            END,
            ',' ORDER BY number), '') || ']',
          (array_agg(item) FILTER (WHERE pg_column_size(item) > size_limit))[1]
        INTO canonical, large_child
        FROM json_array_elements(value) WITH ORDINALITY AS items (item, number);
      ELSE
        canonical := translate(value::text, E' \t\n\r', '');
        EXIT;
    END CASE;
    EXIT WHEN large_child IS NULL;
    before_gap := concat(before_gap, split_part(canonical, gap, 1));
    after_gap := concat(split_part(canonical, gap, 2), after_gap);
    value := large_child;
    depth := depth + 1;
  END LOOP;
  RETURN coalesce(before_gap || canonical || after_gap, canonical);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_canonical_value(json, integer, boolean) IS
'Internal: writes a JSON value and everything in it as canonical JSON.';

CREATE FUNCTION @extschema@.idempotency_canonical_json(document text, is_exact boolean)
RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT
SET search_path = pg_catalog, pg_temp
SET extra_float_digits = 1
AS $$
DECLARE
  value json;
BEGIN
  value := CASE
    WHEN strpos(document, E'\\u000') = 0 THEN document
    ELSE replace(replace(replace(document,
      E'\\\\', E'\\u005c'),
      E'\\u0001', E'\\u0001\\u0002'),
      E'\\u0000', E'\\u0001\\u0001')
  END;
  RETURN @extschema@.idempotency_canonical_value(value, 1, is_exact);
END
$$;

COMMENT ON FUNCTION @extschema@.idempotency_canonical_json(text, boolean) IS
'Internal: the canonical form (RFC 8785) of a JSON body, for its fingerprint, with strings in the '
'place of long numbers if is_exact is true.';

CREATE FUNCTION @extschema@.idempotency_fingerprint(method text, path text, body bytea)
RETURNS bytea
LANGUAGE plpgsql IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  head bytea;
  document text;
  canonical text;
  rounded bytea;
  exact bytea;
  has_wide_number boolean;
BEGIN
  IF method IS NULL OR path IS NULL THEN
    PERFORM @extschema@.idempotency_require('method', method),
      @extschema@.idempotency_require('path', path);
  ELSIF method = '' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'method must not be empty',
      HINT = 'Pass the method of the request, such as ''POST''.';
  ELSIF path !~ '^/[^?#]*$' THEN
    RAISE invalid_parameter_value USING
      MESSAGE = 'path must start with a slash and have no query',
      DETAIL = 'The fingerprint covers the path as the client sent it, up to the question mark.',
      HINT = 'Pass a path such as ''/api/v1/orders''.';
  END IF;
  head := convert_to(upper(method COLLATE "C") || E'\n' || path || E'\n', 'UTF8');
  BEGIN
    document := convert_from(body, 'UTF8');
    canonical := @extschema@.idempotency_canonical_json(document, false);
    rounded := convert_to(canonical, 'UTF8');
  EXCEPTION WHEN data_exception OR feature_not_supported OR statement_too_complex THEN
    NULL; -- a body without a canonical form in this database's encoding is hashed as it is
  END;
  -- A number from 9e15 on is wide, but digits in a string are not. The first pattern is quicker.
  has_wide_number := canonical ~ '[0-9]{16}|[0-9]e[+]' AND canonical
    ~ $re$^(?:(?:[^"]|"(?:[^"\\]|\\.)*")*[:,[])?-?(?:9[0-9]{15}|[0-9]{17}|[0-9.]+e[+])$re$;
  IF rounded IS NOT NULL AND document ~ '(^|[[:space:]:,[])-?[0-9.]{16}' THEN
    exact := convert_to(@extschema@.idempotency_canonical_json(document, true), 'UTF8');
  END IF;
  IF exact <> rounded OR has_wide_number THEN
    RETURN substr(sha256(head || rounded), 1, 16) || decode('ff494b4e', 'hex')
      || substr(sha256(head || coalesce(exact, rounded)), 21);
  END IF;
  RETURN sha256(head || coalesce(rounded, body, ''));
END
$$;

CREATE FUNCTION @extschema@.idempotency_fingerprint(method text, path text, body text DEFAULT NULL)
RETURNS bytea
LANGUAGE plpgsql IMMUTABLE
AS $$
BEGIN
  RETURN @extschema@.idempotency_fingerprint($1, $2, pg_catalog.convert_to($3, 'UTF8'));
END
$$;
