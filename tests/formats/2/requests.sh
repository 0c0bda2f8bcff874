# The requests for the services in this folder. Sourced by ../lib.sh.
# shellcheck shell=bash

compared_headers=(location content-type)

requests() { # down|up: the bank
  send 1 /redirect --json '{"sku": "A-1"}'
  send 2 '/redirect?next=%2Fa&b' --json '{"sku": "A-1"}'
  send '' /form --data "idempotency_key=$(key 3)&name=Zo%C3%AB+B&tags[]=a&tags[]=b"
  send 4 /upload --form title=receipt --form 'file=two words;filename=a.txt;type=text/plain'
  send '' /upload --form "idempotency_key=$(key 5)" --form 'file=Grüße;filename=b.txt'
  [ "$service" != express ] || send 6 /web --json '{"sku": "A-1"}'
  [ "$service" = rails ] || send 7 /steps --json '{"amount": 5}' --header "Bank: $1"
}

finished_the_rest() { # DATABASE
  [ "$(grep -c ' /steps 201 .* same key: true' "$work/retries")" = 2 ] &&
    is '20|12' "$1" 'SELECT count(*), count(*) FILTER (WHERE name ~ '"'redirect|upload'"') FROM effects'
}
