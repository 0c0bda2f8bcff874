-- Checks that no sampled response seems to hold a secret.
--
-- The row without an action says how many responses were read, and after a semicolon, if the table
-- was too large to search. A suspicious name alone is only a note, because routes such as a
-- password change return no secret.
WITH {installed}, found AS (
  SELECT action, string_agg(reason, ', ') AS reasons, max(responses) AS responses,
    bool_and(reason = 'the name of the action') AS is_note
  FROM {schema}.idempotency_stored_secrets(20000) GROUP BY action)
SELECT 'ok',
  format('no sign of a secret in a sample of %s responses, but the check can miss secrets%s%s',
    responses,
  substring(reasons FROM '; .*'),
  (SELECT '; note: only the name suggests a secret in ' || string_agg(action, ', ' ORDER BY action)
   FROM found WHERE is_note)), ''
FROM found WHERE action IS NULL
UNION ALL
SELECT 'warning', format('the stored keys of %s may hold a secret: %s', action, reasons),
  E'-- If no route has a secret, use --skip secrets. '
  'Otherwise set one_time_secret for this route,\n'
  '-- or keep the token out of its path. Then remove what is stored, which cannot be undone.\n'
  || CASE
    -- A pattern also fits other routes, and only the operator knows which of them have a secret.
    WHEN action ~ '[*%]' THEN format(
      E'-- Pass those of these actions that belong to the route to idempotency_remove_secrets:\n'
      'SELECT DISTINCT action FROM %I.idempotency_keys WHERE action LIKE %L;',
      nspname, '%' || replace(action, '*', '%'))
    ELSE format('SELECT %I.idempotency_remove_secrets(%L);', nspname, action)
  END
FROM installed, found WHERE action IS NOT NULL AND NOT is_note
