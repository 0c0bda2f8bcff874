# Requests that replace the draft of a form at the same time. open and close are those of tests/regress/protocol_helpers.sql.
setup {
  CREATE FUNCTION form(word text, by_script boolean) RETURNS text LANGUAGE sql AS $$
    SELECT open(1, jsonb_build_object('form_keys', ARRAY[key(1)], 'by_script', by_script), word)
  $$;
  CREATE FUNCTION saved() RETURNS text LANGUAGE sql AS $$ SELECT close(jsonb_build_object('status', 200, 'has_effect', true)) $$;
  SELECT form('draft', true), saved();
}
teardown { DELETE FROM idempotency_keys; DROP FUNCTION form, saved; }

session first
step autosave      { BEGIN; SELECT form('a', true); }
step submit        { BEGIN; SELECT form('b', false); }
step first_ends    { SELECT saved(); COMMIT; }
step first_fails   { ROLLBACK; }

session second
step submit_again  { BEGIN; SELECT form('b', false); }
step second_ends   { ROLLBACK; }

# A double click has one effect, and the second click runs if the first one fails.
permutation submit submit_again first_ends second_ends
permutation submit submit_again first_fails second_ends
# The submit waits for an autosave, and then runs.
permutation autosave submit_again first_ends second_ends
