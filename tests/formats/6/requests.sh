# The requests for the services in this folder. Sourced by ../lib.sh.
# shellcheck shell=bash

export IDEMPOTENCY_SECRET=only-for-the-tests-which-sealed-format-6
compared_headers=(location content-type set-cookie authorization)

post() { # KEY-NUMBER PATH STATUS-OF-THE-HANDLER [CURL-OPTION...]
  send "$1" "$2" --json '{"amount": 5}' --header "User: $service" --header "Reply: $3" "${@:4}"
}
open_plain() { # KEY-NUMBER PATH MEMBERS: as a service of format 5 would
  echo "idempotency_open(jsonb_build_object('user', '$service', 'key', '$(key "$1")', 'action', 'POST $2',
    'fingerprint', encode(idempotency_fingerprint('POST', '$2', '{\"amount\": 5}'), 'hex')) || '$3')"
}

requests() { # down|up: the bank
  if [ "$1" = down ]; then
    sql "$PGDATABASE" "INSERT INTO principals VALUES (idempotency_key('user', '$service'))"
    # Key 6 has a plain draft, so its next response is sealed under a plain fingerprint.
    sql "$PGDATABASE" "SELECT idempotency_close(claim, '{\"status\": 200, \"headers\": {\"Content-Type\": \"text/html\"}}')
      FROM $(open_plain 6 /preview '{"existing_handler": true}')" >/dev/null
    # Key 7 is an open case that expires.
    sql "$PGDATABASE" "SET idempotency.unknown_outcome_ttl = '30 days'" "SELECT idempotency_close(claim, '{\"status\": 502}')
      FROM $(open_plain 7 /payments "{\"attempt\": \"$(key 7)\", \"mark_first\": true}")" >/dev/null
  fi

  post 1 /orders 201
  post 2 /orders 422 --header 'Lines: 100' # a body that is deflated
  post 3 /preview 200                      # a draft without an effect
  post 4 /old 307
  post 4 /orders 201
  post 5 '/payments?unknown' 502
  post 6 /orders 201
  post 8 /steps 201 --header "Bank: $1"
  send 1 /orders --json '{}' --header "Cart: $service" --header 'Reply: 201'

  if [ "$1" = up ]; then
    post 3 '/payments?corrected' 201
    post 7 /payments 201 | sed 's| /payments | /payments?expiring |'
  fi
}

finished_the_rest() { # DATABASE
  [ "$(grep -cE ' /payments\?(unknown|expiring) 409 .*"first_status":502' "$work/retries")" = 6 ] &&
    [ "$(grep -c ' /payments?corrected 201 .* replay= ' "$work/retries")" = 3 ] &&
    [ "$(grep -c ' /steps 201 .* replay= seat ' "$work/retries")" = 3 ] &&
    is '30|3' "$1" "SELECT count(*), count(*) FILTER (WHERE name = 'reserve') FROM effects"
}
