-- The comments of the public routines that each installation implements in its own way. All other
-- routines have their comment below their definition. docs/sql.md is generated from the comments.
-- idempotency_key_of_header is not here, because it has a second argument only in PL/pgSQL.

COMMENT ON FUNCTION @extschema@.idempotency_begin(
  uuid, uuid, text, bytea, interval, timestamptz) IS
'Claims an idempotency key for this transaction. outcome is started (run the operation, then call '
'idempotency_complete), replay (send the stored response), reuse (the key belongs to another '
'request) or in_progress. Example: see README.md.';

COMMENT ON FUNCTION @extschema@.idempotency_complete(uuid, uuid, integer, jsonb, uuid) IS
'Stores the final response of a key that this transaction started: a success, or a final error '
'after you rolled the effect back to a savepoint. Returns the body as stored. Send exactly that to '
'the client. Example: see README.md.';

COMMENT ON FUNCTION @extschema@.idempotency_save_final(
  uuid, uuid, text, bytea, integer, jsonb, uuid, interval, timestamptz) IS
'Stores a final error after you rolled back the whole transaction. Another request with the key '
'may have been faster: send the response that this function returns. Example: see README.md.';

COMMENT ON FUNCTION @extschema@.idempotency_key(text[]) IS
'Makes a key from other values. The same values always give the same key. '
'Example: SELECT idempotency_key(''stripe'', ''evt_1042'');';

COMMENT ON FUNCTION @extschema@.idempotency_open(jsonb, json) IS
'Begins an HTTP request or one of its steps. request has the user, the key, the action and the '
'fingerprint. next says what to do: run, send, skip, wait, committed or commit_and_again. '
'Example: see docs/protocol.md.';

COMMENT ON FUNCTION @extschema@.idempotency_close(json, jsonb, bytea) IS
'Ends what idempotency_open has begun. response has the status and the headers of the handler. '
'next says what to do: commit, undo, send or again. With own commits: stored, send or watch. '
'Example: see docs/protocol.md.';

COMMENT ON FUNCTION @extschema@.idempotency_mark(uuid, uuid, uuid, boolean) IS
'Notes in the key of an attempt with own commits that its handler has written, if the calling '
'transaction has, or always. A write to one of the bookkeeping_tables does not count. Returns '
'whether it has marked. Raises IK008 if the key no longer belongs to this attempt. '
'Example: see docs/protocol.md.';

COMMENT ON FUNCTION @extschema@.idempotency_has_deferrable() IS
'Whether this database may have a deferrable constraint. If not, a library need not check any. '
'Example: SELECT idempotency_has_deferrable();';

COMMENT ON PROCEDURE @extschema@.idempotency_check_deferred(boolean) IS
'Runs the deferred checks that are due, as COMMIT would, and leaves their constraints in their '
'initial modes. After a SET CONSTRAINTS, every also resets those of tables that were not written. '
'Example: CALL idempotency_check_deferred();';

COMMENT ON FUNCTION @extschema@.idempotency_begin_request(
  uuid, text, text, bytea, text, text, interval, timestamptz) IS
'Begins an HTTP request. key is the value of the header Idempotency-Key. If status is null, run '
'the operation, then call idempotency_end_request. Otherwise send this response. An error with a '
'JSON object as its detail has the response there. Example: see client/examples/story.sql.';

COMMENT ON FUNCTION @extschema@.idempotency_end_request(
  uuid, text, integer, text, boolean, uuid, text) IS
'Ends an HTTP request with the response of its operation. If the status is an error, roll the '
'effect back to a savepoint first. If stored is true, COMMIT, else ROLLBACK. Then send the headers '
'and the body that this function returns. Example: see client/examples/story.sql.';

COMMENT ON FUNCTION @extschema@.idempotency_end_with_headers(
  uuid, text, integer, text, boolean, uuid, text, json) IS
'Like idempotency_end_request, for any text: pages, redirects and plain text too. headers are '
'those that the operation set, such as {"Content-Type": "text/html"}. A retry gets the same '
'status, headers and body. Example: see client/examples/recipes/postgrest.sql.';

COMMENT ON FUNCTION @extschema@.idempotency_find_request(
  uuid, text, bytea, text, text, timestamptz) IS
'Looks a key up, like idempotency_begin_request, but claims nothing and waits for nobody. Works on '
'a standby too. A null status means that no response is committed: the request may be unknown, or '
'still running. Without request_sha256, any request with the key is found. '
'Example: SELECT status, body FROM idempotency_find_request(idempotency_key(''partner''), '
'''01890a5d-ac96-7b7c-8f89-37c3d0a6c001'');';

COMMENT ON FUNCTION @extschema@.idempotency_fingerprint(text, text, bytea) IS
'The SHA-256 of a request, to pass as request_sha256: the method in upper case, the path as sent '
'and without its query, and the body as canonical JSON (RFC 8785). A body without a canonical form '
'counts as it is. '
'Example: SELECT idempotency_fingerprint(''PUT'', ''/logo'', decode(''ffd8'', ''hex''));';

COMMENT ON FUNCTION @extschema@.idempotency_fingerprint(text, text, text) IS
'The SHA-256 of a request whose body you have as text. '
'Example: SELECT idempotency_fingerprint(''POST'', ''/orders'', ''{"sku": "A-1"}'');';

COMMENT ON FUNCTION @extschema@.idempotency_configure(text, text) IS
'Stores a setting for this database. Null resets it. It holds in this session and in new ones, so '
'let your services reconnect. Only the owner of the database, or of the SQL-only installation, can '
'do that. Example: SELECT idempotency_configure(''key_ttl'', ''2 days'');';

COMMENT ON FUNCTION @extschema@.idempotency_setting(text) IS
'The value of a setting as the functions use it. A value that is not valid is an error. '
'Example: SELECT idempotency_setting(''key_ttl'')::interval;';

COMMENT ON FUNCTION @extschema@.idempotency_version() IS
'The version of the functions in this database. Example: SELECT idempotency_version();';

COMMENT ON PROCEDURE @extschema@.idempotency_cleanup(integer) IS
'Deletes expired keys in batches and commits after each. For a partitioned table the extension '
'adds partitions and empties expired ones. Runs with the privileges of the owner of the table. '
'Example: CALL idempotency_cleanup(batch_size => 500);';

COMMENT ON FUNCTION @extschema@.idempotency_schedule_cleanup() IS
'Runs idempotency_cleanup every idempotency.cleanup_interval, as the pg_cron job '
'idempotency_cleanup. Returns its job id. cron.unschedule(''idempotency_cleanup'') ends it. '
'Example: see docs/operating.md.';

COMMENT ON FUNCTION @extschema@.idempotency_stats() IS
'How many keys there are (estimated by the last ANALYZE), how many of them have expired (counted '
'up to 10,000) and since when, and their size. '
'Example: SELECT keys, expired FROM idempotency_stats();';
