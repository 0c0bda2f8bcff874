# The requests for the services of format 6, which read the plain rows of format 7. Sourced by ../lib.sh.
# shellcheck shell=bash

export IDEMPOTENCY_SECRET=only-for-the-tests-which-sealed-format-6
compared_headers=(content-type)
services=$PWD/tests/formats/6

payees=(1790000000000000000 -9e15 1e21)

open_plain() { # USER KEY-NUMBER PAYEE: as Stage would without a secret
  echo "idempotency_open(jsonb_build_object('user', '$1', 'key', '$(key "$2")', 'action', 'POST /orders',
    'fingerprint', encode(idempotency_fingerprint('POST', '/orders', '{\"to\": $3}'), 'hex')))"
}

requests() { # down|up: whether these are the first requests, or the retries
  local number=0 payee
  [ "$1" = up ] || sql "$PGDATABASE" "INSERT INTO principals VALUES (idempotency_key('user', '$service'))"
  for payee in "${payees[@]}"; do
    number=$((number + 1))
    [ "$1" = up ] || sql "$PGDATABASE" "SELECT idempotency_close(claim, '{\"status\": 201}', '{\"receipt\": $number}')
      FROM $(open_plain "$service" "$number" "$payee")" >/dev/null
    send "$number" /orders --json "{\"to\": $payee}" --header "User: $service" --header 'Reply: 201'
  done
}

finished_the_rest() { # DATABASE
  is '0|201|422' "$1" "SELECT (SELECT count(*) FROM effects), retry.status, neighbour.status
    FROM $(open_plain rails 1 1790000000000000000) AS retry, $(open_plain rails 1 1790000000000000001) AS neighbour"
}
