# The requests for the services in this folder. Sourced by tests/operations/upgrade/lib.sh, which has send and key.
# shellcheck shell=bash

requests_1_4() { # down|up: the bank
  local order=(--json '{"sku": "A-1"}' --header "User: $service" --header "Bank: $1")

  send 1 /orders "${order[@]}"
  send 2 /sold-out "${order[@]}"

  # While the bank is down, the first one ends with an unknown outcome. The others leave their keys free.
  send 3 '/payments?marked' "${order[@]}"
  send 4 '/payments?unmarked' "${order[@]}"
  send 5 '/payments?temporary' "${order[@]}"
}
