# The requests for the services in this folder. Sourced by ../lib.sh.
# shellcheck shell=bash

compared_headers=(location content-type)

post() { # KEY-NUMBER PATH STATUS-OF-THE-HANDLER
  send "$1" "$2" --json '{"amount": 5}' --header "User: $service" --header "Reply: $3"
}
settle() { # KEY-NUMBER resolve|reopen [BODY]
  is t "$PGDATABASE" "SELECT idempotency_$2_case(principal_id, key, created_at ${3:+, 201, '$3'})
    FROM idempotency_keys
    WHERE principal_id = idempotency_key('user', '$service') AND key = '$(key "$1")'"
}
# tests/docs/messages shows that the libraries use the same key as this SQL.
deliver() {
  local message="idempotency_key('messages'), idempotency_key('billing', '$service')"
  sql "$PGDATABASE" "DO \$\$ BEGIN
    INSERT INTO principals VALUES (idempotency_key('messages')) ON CONFLICT DO NOTHING;
    CASE (idempotency_begin($message, 'billing', sha256(''), '30 days')).outcome
      WHEN 'replay' THEN NULL;
      WHEN 'started' THEN
        INSERT INTO effects (name) VALUES ('message');
        PERFORM idempotency_complete($message, 204);
    END CASE;
  END \$\$" 2>&1
}

requests() { # down|up: before or after the update
  # An operator corrects case 3, leaves case 4 reopened, and removes the response of key 5.
  if [ "$1" = down ]; then
    post 3 /refunds 502 >/dev/null
    settle 3 resolve 17 && settle 3 reopen && settle 3 resolve 18
    post 4 '/payments?reopened' 502 >/dev/null
    settle 4 resolve 17 && settle 4 reopen
    post 5 /tokens 201 >/dev/null
    sql "$PGDATABASE" "SELECT idempotency_remove_secrets('POST /tokens')" >/dev/null
    # Request 6 is still running, and its row has its own takeover_after.
    sql "$PGDATABASE" "SET idempotency.takeover_after = '1 hour'" "SELECT idempotency_open(
      jsonb_build_object('user', '$service', 'key', '$(key 6)', 'action', 'slow',
        'fingerprint', repeat('0', 64), 'attempt', gen_random_uuid(), 'mark_first', true))" >/dev/null
  fi

  post 1 /old 307
  post 1 /payments 201
  post 2 /old 308
  post 3 /refunds 200
  post 4 '/payments?reopened' 200
  post 5 /tokens 200 | sed 's/ {.*"reason":"\([a-z_]*\)".*/ \1/' # the sentence may change
  deliver

  if [ "$1" = up ]; then
    post 2 '/payments?followed' 201
    settle 4 resolve 19
    post 4 '/payments?reopened' 200
  fi
}

finished_the_rest() { # DATABASE
  [ "$(grep -c ' /payments?followed 201 .* replay= ' "$work/retries")" = 3 ] &&
    [ "$(grep -c ' /payments?reopened 409 .*outcome_unknown' "$work/retries")" = 3 ] &&
    [ "$(grep -c ' /payments?reopened 201 .* replay=true 19' "$work/retries")" = 3 ] &&
    is in_progress "$1" "UPDATE idempotency_keys SET created_at = now() - interval '30 min' WHERE key = '$(key 6)'" \
      "SELECT outcome FROM idempotency_lookup('rails', '$(key 6)')" &&
    is '24|3' "$1" "SELECT count(*), count(*) FILTER (WHERE name = 'message') FROM effects"
}
