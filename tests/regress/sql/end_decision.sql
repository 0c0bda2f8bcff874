-- What becomes of a key and its response when an attempt ends. sql/requests/end_attempt.sql explains the words.
\pset footer off
CREATE FUNCTION decide(key_state text, status integer, facts text, OUT change text, OUT reply text, OUT warning text)
LANGUAGE sql AS $$
  SELECT idempotency_decide_end(key_state, flags,
    flags || jsonb_build_object('status', status, 'sqlstates', string_to_array(facts, ' ')),
    CASE status WHEN 201 THEN 'success' WHEN 303 THEN 'page' WHEN 422 THEN 'final_error' ELSE 'other' END,
    NOT flags ? 'too_long')
  FROM (SELECT coalesce(jsonb_object_agg(fact, true), '{}') FROM string_to_table(facts, ' ') AS fact) AS given (flags)
$$;

-- The handler has written, so only a status that asks for a retry frees the key.
SELECT * FROM (VALUES
  (201, ''), (303, ''), (307, ''), (402, ''), (422, ''), (422, 'is_form'), (201, '40001'), (201, 'too_long'),
  (408, ''), (500, ''), (401, ''), (428, ''), (429, ''), (500, 'temporary'), (201, 'temporary'), (429, 'replaced_draft')
) AS response (status, facts), decide('marked', status, facts);

-- The handler has not written. A hook or a step counts as a write.
SELECT * FROM (VALUES
  (201, ''), (303, ''), (307, ''), (402, ''), (422, ''), (422, 'is_form'), (201, '40001'), (201, 'too_long'),
  (408, ''), (500, ''), (429, ''), (201, 'IK008'), (422, 'IK008'), (402, 'replaced_draft'), (429, 'replaced_draft'),
  (303, 'has_effect'), (500, 'has_effect'), (500, 'has_steps')
) AS response (status, facts), decide('unmarked', status, facts);

-- The library has seen a mark commit, but the attempt no longer has that mark.
SELECT key_state, status, facts, change, reply, warning
FROM unnest('{unmarked, gone, principal_deleted, principal_lost, settled, stored}'::text[]) WITH ORDINALITY AS k (key_state, i),
  (VALUES (1, 201, 'marked'), (2, 201, 'marked single_commit'), (3, 500, 'marked'), (4, 429, 'marked')) AS response (j, status, facts),
  decide(key_state, status, facts)
ORDER BY i, j;

-- The attempt has lost its key before it wrote.
SELECT * FROM (VALUES
  ('gone', 201, ''), ('gone', 422, ''), ('gone', 429, ''), ('principal_deleted', 201, ''), ('principal_deleted', 201, 'IK008')
) AS response (key_state, status, facts), decide(key_state, status, facts);

-- A response after a temporary error is not stored. This lists the vectors that say otherwise.
\getenv source PG_ABS_SRCDIR
\set vectors `cat :'source'/../vectors/temporary_errors.json`
SELECT count(*) > 0 AS has_vectors,
  string_agg(name, ', ') FILTER (WHERE (reply <> 'store') IS DISTINCT FROM "temporary") AS wrong
FROM json_to_recordset(:'vectors'::json -> 'errors') AS v (name text, sqlstate text, "temporary" boolean),
  decide('unmarked', 422, sqlstate);

DROP FUNCTION decide;
