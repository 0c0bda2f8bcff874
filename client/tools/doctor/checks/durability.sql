-- Checks that committed responses survive a crash.
WITH {key_table}, {stored_setting}, off AS (
  SELECT name, source FROM pg_settings
  WHERE setting = 'off'
  AND (name IN ('fsync', 'full_page_writes')
    OR name = 'synchronous_commit' AND source IN ('configuration file', 'command line'))
)
SELECT 'ok', 'committed responses survive a crash', ''
UNION ALL
SELECT CASE WHEN name = 'fsync' THEN 'critical' ELSE 'warning' END,
  format('%s is off: %s', name, CASE name
    WHEN 'fsync' THEN 'if the machine crashes, the whole database can be lost'
    WHEN 'full_page_writes'
      THEN 'if the machine crashes, pages can be damaged, '
        'unless the file system writes them atomically'
    ELSE 'a crash loses the last responses and their writes. In own-commits mode, '
      'a retry can then get a replay although the write was lost' END),
  format(
    '-- Unless you accept that risk, turn %s on in the server''s %s. '
    'That slows down writes in all its databases.',
    name, source)
FROM off
UNION ALL
SELECT 'warning',
  format(
    'synchronous_commit is off for %s: a crash loses the last responses and their writes. '
    'In own-commits mode, a retry can then get a replay although the write was lost',
    scope),
  format('ALTER %s RESET synchronous_commit;', scope)
FROM key_table AS t, stored AS s
WHERE s.name = 'synchronous_commit' AND lower(value) IN ('off', 'false', 'no', '0')
AND (setrole = 0 OR has_table_privilege(setrole, t.oid, 'INSERT'))
