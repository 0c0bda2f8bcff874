# The requests for the services in this folder. Sourced by ../lib.sh.
# shellcheck shell=bash

compared_headers=(location content-type)

requests() { # down|up: the bank
  local refund=(--json '{"amount": 5}' --header "User: $service" --header "Bank: $1")

  # The handler fails after its write, and an operator resolves the key. So the first response that
  # we keep is already a replay. One is JSON, and the other has headers of its own.
  if [ "$1" = down ]; then
    send 1 /refunds "${refund[@]}" >/dev/null
    send '' /resolve --json '{"status": 201, "body": {"refund": 17}}' >/dev/null
    send 2 /refunds "${refund[@]}" >/dev/null
    send '' /resolve --json '{"status": 303, "body": "refunded",
      "headers": {"Location": "/refunds/17", "Content-Type": "text/plain"}}' >/dev/null
  fi
  send 1 /refunds "${refund[@]}"
  send 2 /refunds "${refund[@]}"
}

finished_the_rest() { # DATABASE
  [ "$(grep -cE ' /refunds (201|303) .* replay=true ' "$work/retries")" = 6 ] &&
    is 6 "$1" 'SELECT count(*) FROM effects'
}
