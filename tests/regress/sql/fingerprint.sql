-- The published vectors: a fingerprint is the same in every language. Prints those that differ.
\a \t
\getenv source PG_ABS_SRCDIR
\set vectors `cat :'source'/../vectors/fingerprint.json`
CREATE TEMPORARY TABLE vectors AS
SELECT vector ->> 'name' AS name, vector ->> 'method' AS method, vector ->> 'path' AS path, decode(vector ->> 'body', 'hex') AS body, decode(coalesce(vector ->> 'in_plain_row', vector ->> 'sha256'), 'hex') AS sha256
FROM json_array_elements(:'vectors') AS vector;
SELECT count(*) > 100 FROM vectors;
SELECT * FROM vectors WHERE idempotency_fingerprint(method, path, body) <> sha256;
-- The SQL-only installation reads deep values in another way. There too, a body and its canonical form are the same.
SELECT vector ->> 'name'
FROM json_array_elements(:'vectors') AS vector,
  decode(vector ->> 'body', 'hex') AS body,
  coalesce(repeat('[{"a":1,"b":', 9)::bytea || decode(vector ->> 'canonical', 'hex') || repeat('},1]', 9)::bytea,
    repeat('[ {"b":', 9)::bytea || body || repeat(', "a":1.0},1]', 9)::bytea) AS covered,
  idempotency_fingerprint('POST', '/', repeat('[ {"b":', 9)::bytea || body || repeat(', "a":1.0},1]', 9)::bytea) AS fingerprint
WHERE length(body) BETWEEN 1 AND 900 AND substr(fingerprint, 1, 16) <> substr(sha256(E'POST\n/\n'::bytea || covered), 1, 16);
