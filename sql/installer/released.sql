-- Lists the objects of the first two SQL-only installations, which wrote the formats 1 and 2. Later
-- ones list their own objects in the function idempotency_objects, so this file never grows. Each
-- name below lacks its prefix idempotency_.
--
-- The result goes into the setting idempotency_migrate.released, with a line for each object of the
-- version that is installed.
DO $$
DECLARE
  of_both text[] := ARRAY[
    'begin(uuid,uuid,text,bytea,interval,timestamp with time zone)',
    'begin_request(uuid,text,text,bytea,text,text,interval,timestamp with time zone)',
    'begin_result',
    'canonical_json(text)',
    'canonical_number(text)',
    'canonical_string(text)',
    'canonical_value(json,integer)',
    'check_completed ON idempotency_keys',
    'check_completed()',
    'claim(uuid,uuid,text,bytea,interval,timestamp with time zone,boolean,text)',
    'cleanup(integer)',
    'complete(uuid,uuid,integer,jsonb,uuid)',
    'delete_expired(integer)',
    'end_request(uuid,text,integer,text,boolean,uuid,text)',
    'end_result',
    'fingerprint(text,text,bytea)',
    'fingerprint(text,text,text)',
    'headers(integer,jsonb,uuid,text,boolean)',
    'key(text[])',
    'require(text,text)',
    'save_final(uuid,uuid,text,bytea,integer,jsonb,uuid,interval,timestamp with time zone)',
    'schedule_cleanup()',
    'stats()',
    'waiting'];
  of_format_1 text[] := ARRAY[
    'key_of_header(text)',
    'problem(text,text,boolean)'];
  of_format_2 text[] := ARRAY[
    'check_size(integer)',
    'configure(text,text)',
    'end(uuid,uuid,integer,text,boolean,uuid,text,jsonb)',
    'end_with_headers(uuid,text,integer,text,boolean,uuid,text,json)',
    'find_request(uuid,text,bytea,text,text,timestamp with time zone)',
    'given_headers(json)',
    'has_principal(uuid)',
    'key_of_header(text,text)',
    'problem(text,text,text)',
    'response(idempotency_begin_result,text,text)',
    'setting(text)',
    'store(uuid,uuid,integer,jsonb,uuid)',
    'store_page(uuid,uuid,integer,jsonb,uuid)',
    'version()'];
  is_format_2 boolean := to_regprocedure(current_setting('idempotency_migrate.home')
    || '.idempotency_store_page(uuid, uuid, integer, jsonb, uuid)') IS NOT NULL;
BEGIN
  PERFORM set_config(
    'idempotency_migrate.released', string_agg('idempotency_' || name, E'\n'), true)
  FROM unnest(of_both || CASE WHEN is_format_2 THEN of_format_2 ELSE of_format_1 END) AS name;
END
$$;
