-- The COMMENT ON statements of the public routines that each installation implements in its own
-- way. All other routines have their comment below their definition. docs/sql.md is generated from
-- the comments.
--
-- Both installations run this file, so a routine needs the same signature in both to be listed
-- here. idempotency_key_of_header is missing because only its PL/pgSQL version has a second
-- argument.

COMMENT ON FUNCTION @extschema@.idempotency_begin(
  uuid, uuid, text, bytea, interval, timestamptz) IS
'Claims a key for this transaction. `outcome` is `started` (run the operation, then call '
'`idempotency_complete`), `replay` (send the stored response), `reuse` (the key belongs to '
'another request) or `in_progress`. `at` replaces PostgreSQL''s clock: it becomes `created_at`, '
'and decides whether a stored key has expired. Start a test''s clock at the present, not in the '
'past. The cleanup keeps PostgreSQL''s clock, so a key that is already expired by that clock when '
'its response is stored gets its whole `ttl` again. Example: see README.md.';

COMMENT ON FUNCTION @extschema@.idempotency_complete(uuid, uuid, integer, jsonb, uuid) IS
'Stores the final response of a key that this transaction started: a success, or a final error '
'after you rolled the operation back to a savepoint. Returns the stored body. Send that body, so '
'that retries match. Example: see README.md.';

COMMENT ON FUNCTION @extschema@.idempotency_save_final(
  uuid, uuid, text, bytea, integer, jsonb, uuid, interval, timestamptz) IS
'Stores a final error after you rolled back the whole transaction. Send the response that the '
'function returns, because another request with the key may have been faster. `at` is the time, '
'as in `idempotency_begin`. Example: see docs/sql.md.';

COMMENT ON FUNCTION @extschema@.idempotency_key(text[]) IS
'Makes a key from other values. The same values always give the same key. '
'Example: SELECT idempotency_key(''stripe'', ''evt_1042'');';

COMMENT ON FUNCTION @extschema@.idempotency_open(jsonb, json) IS
'Claims the key of an HTTP request or step. `request` holds the user, key, action and '
'fingerprint. `next` tells you what to do, such as `run` the handler or `send` the returned '
'response. Example: see docs/protocol.md.';

COMMENT ON FUNCTION @extschema@.idempotency_close(json, jsonb, bytea) IS
'Reports the handler''s response for the `claim` that `idempotency_open` returned. `response` '
'holds the status and headers. `next` tells you what to do, such as `commit` because the '
'response is stored. Example: see docs/protocol.md.';

COMMENT ON FUNCTION @extschema@.idempotency_mark(uuid, uuid, uuid, boolean) IS
'With own commits, records in the key that the handler has written, so that a retry does not '
'repeat the write. Marks only if the calling transaction has written outside of '
'`bookkeeping_tables`, or if `always` is true, and returns whether it has marked. Raises IK008 '
'if the key no longer belongs to this attempt. Example: see docs/protocol.md.';

COMMENT ON FUNCTION @extschema@.idempotency_jsonb(text) IS
'Returns the same value or error as a cast to `jsonb`, but is faster with the extension. '
'In the SQL-only installation it is that cast, and takes longer to plan. '
'Example: SELECT idempotency_jsonb(''{"id": 7}'');';

COMMENT ON FUNCTION @extschema@.idempotency_has_deferrable() IS
'Whether this database may have a deferrable constraint. If not, a library can skip '
'`idempotency_check_deferred`. Example: SELECT idempotency_has_deferrable();';

COMMENT ON PROCEDURE @extschema@.idempotency_check_deferred(boolean) IS
'Runs the deferred checks that are due, as COMMIT would, and leaves their constraints in their '
'initial modes. Pass `every` after a SET CONSTRAINTS, to also reset the constraints of tables '
'that were not written. Example: CALL idempotency_check_deferred();';

COMMENT ON FUNCTION @extschema@.idempotency_begin_request(
  uuid, text, text, bytea, text, text, interval, timestamptz) IS
'Begins an HTTP request. `key` is the `Idempotency-Key` header. If `status` is null, run the '
'operation, then call `idempotency_end_request`. Otherwise send the returned response. If an '
'error''s detail is a JSON object, roll back and send the response in it. `at` is the time, as '
'in `idempotency_begin`. Example: see client/examples/story.sql.';

COMMENT ON FUNCTION @extschema@.idempotency_end_request(
  uuid, text, integer, text, boolean, uuid, text) IS
'Ends an HTTP request with your JSON response. If `status` is an error, roll back to a savepoint '
'first. Commit if `stored` is true, and otherwise roll back. Then send the returned `headers` '
'and `body`. The body is always stored as `jsonb`, which takes about 40 times its size in memory. '
'Example: see client/examples/story.sql.';

COMMENT ON FUNCTION @extschema@.idempotency_end_with_headers(
  uuid, text, integer, text, boolean, uuid, text, json) IS
'Ends an HTTP request like `idempotency_end_request`, but also with a page, a redirect or text. '
'Pass your response''s `headers`, such as its `Content-Type`. A retry gets the same status, '
'headers and body. An HTML page or a redirect leaves the key free if the operation only read, so '
'that a person can correct a form. A write counts even if it changes no row, and before a redirect '
'so does a row lock or a write that was rolled back. Only the extension counts NOTIFY. Calls to '
'other services and `pg_logical_emit_message` never count, so also write a row if they are your '
'only effect. JSON above 2 MB or `jsonb_limit` is stored as text, which takes about ten times its '
'size in memory. '
'Example: see client/examples/recipes/postgrest.sql.';

COMMENT ON FUNCTION @extschema@.idempotency_find_request(
  uuid, text, bytea, text, text, timestamptz) IS
'Looks a key up like `idempotency_begin_request`, but neither claims nor waits, so it works on a '
'standby. A null `status` means that no response is committed: the request is unknown or still '
'running. Without `request_sha256`, any request with the key matches. `at` replaces '
'PostgreSQL''s clock in deciding whether the key has expired. '
'Example: SELECT status, body FROM idempotency_find_request(idempotency_key(''partner''), '
'''01890a5d-ac96-7b7c-8f89-37c3d0a6c001'');';

COMMENT ON FUNCTION @extschema@.idempotency_fingerprint(text, text, bytea) IS
'Hashes a request for `request_sha256`. The hash covers the method in upper case, the path as sent '
'without its query, and the body as canonical JSON (RFC 8785), in which a long number keeps all '
'its digits. A body without a canonical form is hashed unchanged. To cover a query as the '
'libraries do, take `sha256` of the result followed by the query. With long numbers, that differs '
'from their fingerprint, so do not mix the two on one route. '
'Example: SELECT idempotency_fingerprint(''PUT'', ''/logo'', decode(''ffd8'', ''hex''));';

COMMENT ON FUNCTION @extschema@.idempotency_fingerprint(text, text, text) IS
'Gives the same hash for a text body in UTF-8, or for none. '
'Example: SELECT idempotency_fingerprint(''POST'', ''/orders'', ''{"sku": "A-1"}'');';

COMMENT ON FUNCTION @extschema@.idempotency_configure(text, text) IS
'Stores a setting for this database, or resets it if `value` is null. The change applies to this '
'session and new ones, so reconnect your services. You must own the database, or the SQL-only '
'installation. A setting comes from the first of these that has it: SET, the connection''s '
'options, ALTER ROLE, ALTER DATABASE (which the extension also runs here), and the table '
'`idempotency_settings`. postgresql.conf comes last with the extension, but before that table in '
'the SQL-only installation. A copy of the database keeps only the table. '
'Example: SELECT idempotency_configure(''key_ttl'', ''2 days'');';

COMMENT ON FUNCTION @extschema@.idempotency_setting(text) IS
'Returns a setting as the functions use it, or raises an error if its value is invalid. '
'It does not know `version`, nor `partition_interval` in the SQL-only installation. The '
'extension''s settings appear in `pg_settings` once the session has called this function or '
'claimed a key. '
'Example: SELECT idempotency_setting(''key_ttl'')::interval;';

COMMENT ON FUNCTION @extschema@.idempotency_version() IS
'The version of the functions in this database. Example: SELECT idempotency_version();';

COMMENT ON PROCEDURE @extschema@.idempotency_cleanup(integer) IS
'Deletes expired keys in batches, and commits after each batch. If the table is partitioned, the '
'extension also adds partitions and empties expired ones. Runs with the privileges of the '
'table''s owner. Example: CALL idempotency_cleanup(batch_size => 500);';

COMMENT ON FUNCTION @extschema@.idempotency_schedule_cleanup() IS
'Schedules the cleanup with pg_cron, every `idempotency.cleanup_interval`, and returns the '
'job''s id. `cron.unschedule(''idempotency_cleanup'')` removes the job. '
'Example: see client/tools/pg_idempotency.1.';

COMMENT ON FUNCTION @extschema@.idempotency_stats() IS
'Reports the table''s size, and in `keys` PostgreSQL''s estimate of its rows. `expired` is counted '
'up to 10,000, and `earliest_expiry` is when the oldest expired key expired. If that search takes '
'over two seconds, the function warns, and leaves null what it does not know. '
'Example: SELECT keys, expired FROM idempotency_stats();';

COMMENT ON FUNCTION @extschema@.idempotency_lookup(text, text, text, boolean) IS
'Finds a request by the id of its user and its key as the client sent it, under every '
'`key_format`. Returns one row, whose `outcome` is `completed`, `in_progress`, `unknown`, '
'`settled` or `not_found`. Its caller needs no privilege on the table. '
'Example: SELECT outcome, status FROM idempotency_lookup(''4711'', ''order-1'');';

COMMENT ON FUNCTION @extschema@.idempotency_open_cases() IS
'Counts the keys whose outcome is unknown, and says how old the oldest is and when the first '
'expires (null if none does). Reads the whole table, on which its caller needs no privilege. '
'Example: SELECT cases, oldest_age FROM idempotency_open_cases();';

COMMENT ON FUNCTION @extschema@.idempotency_unfinished_stats() IS
'Counts the unfinished requests in steps that are older than `takeover_after`, and says how old '
'the oldest is and when the first expires. Reads the whole table, on which its caller needs no '
'privilege. Example: SELECT requests, oldest_age FROM idempotency_unfinished_stats();';

COMMENT ON FUNCTION @extschema@.idempotency_stored_secrets(integer) IS
'Lists the actions whose stored responses seem to hold a secret, with the reasons and never the '
'secret. It reads ten responses per action among the latest `sample` keys with a body or a token, '
'and at most 1,000. Above 64 MB, it searches only random pages of the table and the keys that '
'expire last. The last row has no action, and says how many it has read. Its caller needs no '
'privilege on the table. Example: SELECT action, reason FROM idempotency_stored_secrets();';
