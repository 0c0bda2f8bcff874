-- The rights of each role, with the grants of the migrations and with row-level security.
SET client_min_messages = warning;
CREATE ROLE regress_app LOGIN IN ROLE regress_services;
CREATE ROLE regress_worker LOGIN IN ROLE regress_workers;
CREATE ROLE regress_nobody LOGIN;
CREATE TABLE attempts (number serial, statement text);
INSERT INTO attempts (statement) VALUES
  ($$SELECT idempotency_begin('00000000-0000-7000-8000-000000000001', key(1), 'x', sha256('x'))$$),
  ($$SELECT idempotency_open(request(1))$$),
  ($$SELECT idempotency_close(claim, '{"status": 204}') FROM idempotency_open(request(1))$$),
  ($$SELECT idempotency_add_principal(key(1)) IS NULL FROM set_config('client_min_messages', 'error', true)$$),
  ($$SELECT idempotency_own_principals(), idempotency_adds_as_owner()$$),
  ($$SELECT idempotency_begin_request('00000000-0000-7000-8000-000000000001', key(1)::text, 'x', sha256('x'))$$),
  ($$SELECT idempotency_end_request('00000000-0000-7000-8000-000000000001', key(1)::text, 204)$$),
  ($$SELECT idempotency_end_with_headers(NULL, NULL, 204)$$),
  ($$SELECT idempotency_find_request('00000000-0000-7000-8000-000000000001', key(1)::text)$$),
  ($$SELECT idempotency_key_of_header(key(1)::text)$$),
  ($$SELECT idempotency_may_have_written('idempotency_keys')$$),
  ($$SELECT idempotency_is_of_other_kind('idempotency_keys', key(1), key(1), NULL, true)$$),
  ($$SELECT idempotency_take_draft('idempotency_keys', key(1), key(1), '')$$),
  ($$SELECT idempotency_end_form('idempotency_keys', key(1), key(1), 200, true, true, NULL)$$),
  ($$SELECT idempotency_mark(key(1), key(1), key(1), true)$$),
  ($$SELECT idempotency_wrote_only('audit')$$),
  ($$SELECT idempotency_meet_attempt('idempotency_keys', key(1), key(1), '', key(1), 1)$$),
  ($$SELECT idempotency_end_attempt('idempotency_keys', '{}', '{}', 'other', false, NULL)$$),
  ($$SELECT idempotency_pace_retry(now(), '10s', 300)$$),
  ($$SELECT idempotency_insert_unknown('idempotency_keys', NULL)$$),
  ($$SELECT idempotency_find_key('idempotency_keys', '{}')$$),
  ($$SELECT idempotency_has_temporary_error('{}')$$),
  ($$SELECT idempotency_decide_end('gone', '{}', '{}', 'other', false)$$),
  ($$SELECT idempotency_keep_attempt('idempotency_keys', '{}', 500, 'keep_unknown')$$),
  ($$SELECT idempotency_apply_end('idempotency_keys', '{}', '{}', idempotency_decide_end('marked', '{}', '{"status": 429}', '', false))$$),
  ($$SELECT idempotency_age_of_slow_attempt(now())$$),
  ($$SELECT idempotency_key_in_chain(key(1), 1)$$),
  ($$SELECT idempotency_follow_redirects('idempotency_keys', key(1), key(1), 'a', '')$$),
  ($$SELECT idempotency_keep_redirects('idempotency_keys', key(1), key(1))$$),
  ($$SELECT idempotency_state_of_attempt(101, '{}', now(), now())$$),
  ($$SELECT idempotency_read_key('public', key(1), key(1), false)$$),
  ($$SELECT idempotency_prolong_cases('1 day')$$),
  ($$SELECT idempotency_lock_case(key(1), key(1), now())$$),
  ($$SELECT idempotency_release_case(key(1), key(1), now())$$),
  ($$SELECT idempotency_resolve_case(key(1), key(1), now(), 200)$$),
  ($$SELECT idempotency_reopen_case(key(1), key(1), now())$$),
  ($$SELECT idempotency_principal_is_deleted('idempotency_keys', key(1))$$),
  ($$SELECT idempotency_require_no_retry('public', key(1), '{}')$$),
  ($$SELECT idempotency_unknown_outcomes()$$),
  ($$SELECT idempotency_release(key(1), key(1))$$),
  ($$SELECT idempotency_resolve(key(1), key(1), 200)$$),
  ($$SELECT idempotency_stored_form(200, NULL, NULL)$$),
  ($$SELECT idempotency_silent_since()$$),
  ($$SELECT idempotency_lookup('ann', 'a')$$),
  ($$SELECT idempotency_read_request('idempotency_keys', now(), 'ann', 'a', NULL, false)$$),
  ($$SELECT idempotency_open_cases()$$),
  ($$SELECT idempotency_count_open_cases('idempotency_keys', now())$$),
  ($$SELECT idempotency_warn_of_hidden_keys('idempotency_keys', 'keys')$$),
  ($$SELECT idempotency_unfinished_requests()$$),
  ($$SELECT idempotency_unfinished_stats()$$),
  ($$SELECT idempotency_count_unfinished('idempotency_keys', now())$$),
  ($$SELECT idempotency_stored_secrets()$$),
  ($$SELECT idempotency_remove_secrets('POST /tokens')$$),
  ($$SELECT idempotency_search_secrets('idempotency_keys', 1)$$),
  ($$SELECT idempotency_erase('ann')$$),
  ($$SELECT idempotency_erase_keys('public', key(1), NULL)$$),
  ($$SELECT idempotency_keys_of_guest('public', 'eve', '{a}')$$),
  ($$SELECT idempotency_store_cookies('idempotency_keys', key(1), key(1), '{}', '{"cookies": ["a=1"]}')$$),
  ($$SELECT idempotency_with_cookies('{}', 200, NULL)$$),
  ($$SELECT idempotency_has_marker(sha256('x')), idempotency_is_comparable(sha256('x'), sha256('y'))$$),
  ($$SELECT idempotency_is_same_request(sha256('x'), sha256('y'))$$),
  ($$SELECT idempotency_has_missed_step('idempotency_keys', jsonb_build_object('principal_id', key(1), 'key', key(1)), '{"steps": ["a"]}')$$),
  ($$SELECT idempotency_has_deferrable(), idempotency_jsonb('{}')$$),
  ($$SELECT idempotency_check_statement()$$),
  ($$CALL idempotency_check_deferred()$$),
  ($$CALL idempotency_check_by_name(true)$$),
  ($$SELECT idempotency_restore_principal(idempotency_switch_principal(key(1))::text)$$),
  ($$SELECT idempotency_has_keys('public', key(1))$$),
  ($$SELECT idempotency_add_message_principal('public', key(1))$$),
  ($$SELECT idempotency_begin_message(key(1), 'x', sha256('x'), '1 day')$$),
  ($$SELECT idempotency_complete_message(key(1))$$),
  ($$SELECT idempotency_key('x')$$),
  ($$SELECT idempotency_complete('00000000-0000-7000-8000-000000000001', key(1), 204)$$),
  ($$SELECT start(1), finish(1)$$),
  ($$SELECT idempotency_save_final('00000000-0000-7000-8000-000000000001', key(1), 'x', sha256('x'), 404)$$),
  ($$SELECT idempotency_fingerprint('POST', '/')$$),
  ($$SELECT idempotency_refuse_foreign_code('public')$$),
  ($$SELECT idempotency_grant('regress_nobody')$$),
  ($$SELECT idempotency_version()$$),
  ($$SELECT idempotency_setting('key_ttl')$$),
  ($$SELECT idempotency_configure('key_ttl', '1d')$$),
  ($$CALL idempotency_cleanup()$$),
  ($$SELECT idempotency_stats()$$),
  ($$SELECT idempotency_schedule_cleanup()$$),
  ($$SELECT count(*) FROM idempotency_waiting$$),
  ($$SELECT count(*) FROM idempotency_keys$$),
  ($$DELETE FROM idempotency_keys$$),
  ($$UPDATE idempotency_keys SET state = 'completed'$$),
  ($$TRUNCATE idempotency_keys$$),
  ($$INSERT INTO principals VALUES (gen_random_uuid())$$);
CREATE FUNCTION may(role name, statement text) RETURNS text LANGUAGE sql AS $$
  SELECT coalesce(replace(substring(try(statement, role) FROM '^(\w{5}) \| '), '2D000', '25001'), 'ok')
$$;
RESET client_min_messages;
-- The right of the function, at the wrong moment: IK003 (nothing begun), 25001 (in a transaction), 42704 (no pg_cron here).
SELECT regexp_replace(statement, '\(.*', '') AS statement, may(CURRENT_USER, statement) AS owner, may('regress_app', statement) AS app,
       may('regress_worker', statement) AS worker, may('regress_nobody', statement) AS nobody
FROM attempts ORDER BY number;
\a \t
-- Nothing that the extension made is missing from the list.
SELECT objid::regprocedure FROM pg_depend JOIN pg_extension ON pg_extension.oid = refobjid
WHERE extname = 'pg_idempotency' AND classid = 'pg_proc'::regclass AND objid::regproc::text !~ '^idempotency_(maintain_partition|drop_partitions|run_as_owner|store_setting|install)'
AND NOT EXISTS (SELECT FROM attempts JOIN pg_proc ON pg_proc.oid = objid WHERE strpos(statement, proname || '(') > 0);
-- EXECUTE without the table: an error that tells nothing of the key.
GRANT EXECUTE ON FUNCTION idempotency_begin TO regress_nobody;
SELECT try('SELECT start(1)', 'regress_nobody');

-- With row-level security each principal sees and writes its own keys, in a session that has made its plans already.
ALTER TABLE idempotency_keys ENABLE ROW LEVEL SECURITY;
CREATE POLICY own_keys ON idempotency_keys TO regress_services USING (principal_id = current_setting('app.principal', true)::uuid);
\set other '''00000000-0000-7000-8000-000000000002'''
SELECT (idempotency_begin(:other, key(1), 'orders.create', sha256('x'))).outcome, idempotency_complete(:other, key(1), 201, '{"secret": true}');
SET ROLE regress_app;
SET app.principal = '00000000-0000-7000-8000-000000000001';
SELECT start(1), finish(1, 201, '{"id": 1}');
SELECT start(1), (SELECT count(*) FROM idempotency_keys);
SELECT try(format(statement, :other)) FROM (VALUES
  ('SELECT idempotency_begin(%L, key(1), ''orders.create'', sha256(''x''))'),
  ('SELECT idempotency_begin(%L, key(2), ''orders.create'', sha256(''x''))'),
  ('SELECT idempotency_save_final(%L, key(2), ''orders.create'', sha256(''x''), 404)')) AS forbidden (statement);
SET app.principal = :other;
SELECT outcome, response_body FROM idempotency_begin(:other, key(1), 'orders.create', sha256('x'));
SELECT try('SELECT start(1)');
RESET ROLE;
-- A policy that hides the stored row and allows the new one: told, not looped over.
ALTER POLICY own_keys ON idempotency_keys USING (action = 'orders.delete');
SELECT try(format('SELECT idempotency_begin(%L, key(1), ''orders.delete'', sha256(''x''))', :other), 'regress_app');
-- The cleanup runs as the owner of the table, whom no policy stops.
UPDATE idempotency_keys SET expires_at = '2020-01-01';
SET ROLE regress_worker;
CALL idempotency_cleanup();
RESET ROLE;
DROP POLICY own_keys ON idempotency_keys;
ALTER TABLE idempotency_keys DISABLE ROW LEVEL SECURITY;
DROP TABLE attempts;
DROP FUNCTION may;
DROP OWNED BY regress_nobody;
DROP ROLE regress_app, regress_worker, regress_nobody;
