# The requests for the services in this folder. Sourced by ../lib.sh.
# shellcheck shell=bash

compared_headers=(location content-type content-disposition etag)

requests() { # down|up: the bank
  local user=(--header "User: $service") order=(--json '{"sku": "A-1"}')

  # One key, and another order for each sender.
  send 1 /orders "${order[@]}" "${user[@]}"
  send 1 /orders "${order[@]}" "${user[@]}" --header 'Tenant: a'
  send 1 /orders "${order[@]}" "${user[@]}" --header 'Tenant: b'
  send 1 /orders "${order[@]}" --header 'User: 0A000000-0000-7000-8000-000000000001' --header "Tenant: $service"
  send 1 /orders "${order[@]}" --header "Cart: first of $service"
  send 1 /orders "${order[@]}" --header "Cart: second of $service"
  send 1 /orders "${order[@]}" --header "Cart: first of $service" --header 'Tenant: a'

  send 2 '/orders?next=%2Fa&b' "${order[@]}" "${user[@]}"
  send 3 /events --json "{\"sku\": \"A-1\", \"sent_at\": \"while the bank is $1\"}" "${user[@]}"
  send 4 /sold-out "${order[@]}" "${user[@]}"
  printf '\x89\x00\xff' | send 5 /image --data-binary @- --header 'Content-Type: image/png' "${user[@]}"
  printf '\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\x03\xab\x56\x2a\xce\x2e\x55\xb2\x52\x50\x72\xd4\x35\x54\xaa\x05\x00\x58\xb9\x38\x31\x0e\x00\x00\x00' |
    send 6 /orders --data-binary @- --header 'Content-Encoding: gzip' --header 'Content-Type: application/json' "${user[@]}"

  send 7 /form --data 'name=Zo%C3%AB+B&address[city]=Bern' "${user[@]}"
  send '' /form --data "idempotency_key=$(key 8)&name=Zo%C3%AB+B&tags[]=a&tags[]=b" "${user[@]}"
  send '' /form --data "idempotency_key=$(key 9)&name=draft" --header 'HX-Request: true' "${user[@]}"
  send '' /redirect --data "idempotency_key=$(key a)&sku=A-1" --header "Cart: first of $service"
  send b /upload --form title=receipt --form 'file=two words;filename=a.txt;type=text/plain' "${user[@]}"
  send '' /upload --form "idempotency_key=$(key c)" --form 'file=Grüße;filename=b.txt' "${user[@]}"

  # One request in steps is done, and two depend on the bank. No other request can take their keys.
  send d '/steps?done' "${order[@]}" "${user[@]}"
  [ "$1" = down ] || send e '/orders?taken' "${order[@]}" "${user[@]}"
  send e /steps "${order[@]}" --header "Bank: $1" "${user[@]}"
  send e /steps "${order[@]}" --header "Bank: $1" --header "Cart: first of $service" --header 'Tenant: a'
}

finished_the_rest() { # DATABASE
  [ "$(grep -c ' /steps 201 .* same key: true' "$work/retries")" = 6 ] &&
    [ "$(grep -c ' /orders?taken 422 .*idempotency_key_reuse' "$work/retries")" = 3 ] &&
    is '69|9|9' "$1" "SELECT count(*), count(*) FILTER (WHERE name ~ 'reserve'), count(*) FILTER (WHERE name ~ 'finish') FROM effects"
}
