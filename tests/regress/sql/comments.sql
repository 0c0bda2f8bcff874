-- What \df+ says about each routine. The suite upgrade compares an updated database with a new one.
\a \t
CREATE TEMP VIEW routines AS
SELECT proname AS name, comment, starts_with(comment, 'Internal') IS TRUE AS is_internal,
  substring(comment FROM 'Example: (.*' || proname || '[(].*;)') AS example,
  substring(comment FROM 'Example: see ([^ ]+)[.]$') AS file
FROM pg_proc, obj_description(oid, 'pg_proc') AS comment
WHERE starts_with(proname, 'idempotency_');
-- Every routine has a comment.
SELECT name FROM routines WHERE comment IS NULL;
-- An internal routine has one sentence.
SELECT name FROM routines WHERE is_internal AND comment !~ '^Internal: [^.]+[.]$';
-- Every other routine has an example, or names a file.
SELECT name FROM routines WHERE NOT is_internal AND example IS NULL AND file IS NULL;
-- tests/docs/pages.sh checks that each of these files calls its routine.
SELECT name, file FROM routines WHERE file IS NOT NULL ORDER BY name;
-- The examples run. With the list above, these are all public routines.
\o /dev/null
SELECT example FROM routines ORDER BY name, example COLLATE "C" \gexec
SELECT idempotency_configure('key_ttl', NULL);
