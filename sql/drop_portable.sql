-- Removes the functions in PL/pgSQL of this and of every earlier version. The keys and the settings stay. Run by migrations/migrate.
DROP TRIGGER IF EXISTS idempotency_check_completed ON idempotency_keys;
DROP VIEW IF EXISTS idempotency_waiting;
DROP PROCEDURE IF EXISTS idempotency_cleanup;
DROP FUNCTION IF EXISTS
  -- portable.sql
  idempotency_require, idempotency_version, idempotency_setting, idempotency_configure, idempotency_claim, idempotency_begin,
  idempotency_check_size, idempotency_store, idempotency_complete, idempotency_save_final, idempotency_check_completed, idempotency_key,
  idempotency_delete_expired, idempotency_stats, idempotency_schedule_cleanup,
  -- portable_http.sql
  idempotency_key_of_header, idempotency_problem, idempotency_headers, idempotency_response, idempotency_begin_request,
  idempotency_has_principal, idempotency_find_request, idempotency_given_headers, idempotency_store_page,
  idempotency_end, idempotency_end_request, idempotency_end_with_headers,
  -- shared.sql
  idempotency_may_have_written, idempotency_add_principal,
  -- portable_fingerprint.sql
  idempotency_canonical_number, idempotency_canonical_string, idempotency_canonical_value, idempotency_canonical_json,
  idempotency_fingerprint(text, text, bytea), idempotency_fingerprint(text, text, text);
DROP TYPE IF EXISTS idempotency_begin_result, idempotency_end_result, idempotency_id_from_reader;
