# The requests for the services in this folder. Sourced by ../lib.sh.
# shellcheck shell=bash

compared_headers=(location content-type content-disposition)

requests() { # down|up: the bank
  local order=(--json '{"sku": "A-1"}' --header "User: $service" --header "Bank: $1")

  # The response has a header that is not UTF-8.
  send '' /orders "${order[@]}" --header 'Idempotency-Key: order-1'
  if [ "$service" = express ]; then
    send '' /hono "${order[@]}" --header 'Idempotency-Key: "order 2"'
    send '' /http "${order[@]}" --header 'Idempotency-Key: 01890a5d-ac96-4b7c-8f89-37c3d0a6c003'
  fi

  # While the bank is down, the handler throws after its mark. Its route lets the retry run.
  send '' '/payments?temporary' "${order[@]}" --header 'Idempotency-Key: payment-1'
}

finished_the_rest() { # DATABASE
  [ "$(grep -c ' /payments?temporary 201 ' "$work/retries")" = 3 ] &&
    is '8|3' "$1" "SELECT count(*), count(*) FILTER (WHERE name ~ 'payment') FROM effects"
}
