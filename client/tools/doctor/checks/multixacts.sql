-- Checks that concurrent requests of one principal do not use up the multixact members.
--
-- 82,040 files hold as many members as there can be. At half of them, the server vacuums every
-- table that has some. The members can be those of the application, so the advice says when to drop
-- the foreign key.
WITH {key_table}, foreign_key AS (
  SELECT FROM key_table AS t JOIN pg_constraint AS c ON c.conrelid = t.oid AND c.conparentid = 0
  WHERE pg_get_constraintdef(c.oid) LIKE 'FOREIGN KEY (principal_id)%'
)
SELECT CASE WHEN many THEN 'warning' ELSE 'ok' END,
  format('multixact members: %s percent of the limit', files * 100 / 82040),
  CASE WHEN many THEN concat(
    (SELECT E'-- If many guests, or many requests of one user, run at the same time, '
      'drop the foreign key: see docs/scaling.md#many-guests.\n'
      '-- Then the keys of a deleted principal stay until they expire, '
      'and unknown principals are accepted.\n' FROM foreign_key LIMIT 1),
    E'-- The server frees members when all its databases are frozen. '
    'Autovacuum starts doing that at 50 percent. To freeze this database now:\n'
    'VACUUM (FREEZE);') END
FROM (
  SELECT count(*) > 82040 / 4 AS many, count(*) AS files
  FROM pg_ls_dir('pg_multixact/members')) AS members
