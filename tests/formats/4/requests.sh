# The requests for the services in this folder. Sourced by ../lib.sh.
# shellcheck shell=bash

compared_headers=(location content-type set-cookie)

requests() { # down|up: the bank
  local order=(--json '{"sku": "A-1"}' --header "User: $service" --header "Bank: $1")

  send 1 /orders "${order[@]}"
  send 2 /sold-out "${order[@]}"

  # While the bank is down, the first one ends with an unknown outcome. The others leave their keys free.
  send 3 '/payments?marked' "${order[@]}"
  send 4 '/payments?unmarked' "${order[@]}"
  send 5 '/payments?temporary' "${order[@]}"
}

finished_the_rest() { # DATABASE
  [ "$(grep -c ' /payments?marked 409 .*outcome_unknown' "$work/retries")" = 3 ] &&
    [ "$(grep -cE ' /payments\?(unmarked|temporary) 201 ' "$work/retries")" = 6 ] &&
    is '12|6' "$1" "SELECT count(*), count(*) FILTER (WHERE name ~ 'payment') FROM effects"
}
