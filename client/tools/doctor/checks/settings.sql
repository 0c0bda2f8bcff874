-- Checks that the idempotency.* settings of the server, database and roles are valid.
WITH {installed}, {stored_setting}
SELECT 'ok',
  format('key_ttl %s, key_format %s; the shared library is %s',
    coalesce(current_setting('idempotency.key_ttl', true), '24h'),
  coalesce(current_setting('idempotency.key_format', true), 'auto'),
  CASE WHEN portable THEN 'not used'
    WHEN EXISTS (
      SELECT FROM pg_settings
      WHERE name LIKE '%\_preload\_libraries' AND setting LIKE '%pg_idempotency%')
    THEN 'loaded when a session begins' ELSE 'loaded on first use in each session' END), ''
  FROM installed
UNION ALL
SELECT 'unknown',
  'cannot list the settings: this role may not call any function that loads the shared library', ''
FROM installed
WHERE NOT portable AND NOT EXISTS (SELECT FROM pg_settings WHERE name = 'idempotency.version')
UNION ALL
SELECT 'warning', format('there is no setting %s, which %s sets', name, scope),
  format('ALTER %s RESET %s;', scope, name)
FROM stored WHERE name LIKE 'idempotency.%' AND name NOT IN (SELECT s.name FROM pg_settings AS s)
AND EXISTS (SELECT FROM pg_settings WHERE name = 'idempotency.version')
