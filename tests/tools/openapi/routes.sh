#!/usr/bin/env bash
# What idempotency-openapi makes of servers, links and x-idempotency. Prints a line per test.
# The dollar signs in single quotes are those of OpenAPI.
# shellcheck disable=SC2016
. "$(dirname "$0")/../../support/lib.sh"

tool=$build/idempotency-openapi
here=tests/tools/openapi
key='parameters: [{name: Idempotency-Key, in: header}]'

# Writes a description with POST /a on line 4, and GET /a/{id}.
describe() { # TOP PATH-ITEM OPERATION
  printf '%s\n' 'openapi: 3.1.0' "$1" "paths: {/a: {${2:+$2,}" "  post: {operationId: a, $3}}," \
    '  "/a/{id}": {get: {operationId: getA}}, "/a/{id}/{part}": {get: {operationId: getPart}}}' \
    >"$work/api.yaml"
}
has() { # MEMBER EXPECTED: of the first operation in the table
  "$tool" operations "$work/api.yaml" | python3 -c '
import json, sys
found = str(json.load(sys.stdin)["operations"][0].get(sys.argv[1]))
assert found == sys.argv[2], found' "$@"
}
ends() { ends_with "$1" "$2" "$tool" operations --cpp "$work/api.yaml"; } # STATUS PATTERN

while IFS='|' read -r servers path; do
  describe "servers: $servers" '' "$key"
  test_that "servers $servers give $path" has path "$path"
done <<'CASES'
[]|/a
[{url: /}]|/a
[{url: /v1/}]|/v1/a
[{url: 'https://example.com'}]|/a
[{url: 'https://example.com:8443/api/v1'}]|/api/v1/a
[{url: //example.com/v1}]|/v1/a
[{url: 'https://{tenant}.example.com/v1/'}, {url: /v1}]|/v1/a
[{url: '{host}/{v}/{v}', variables: {host: {default: 'http://h'}, v: {default: v2}}}]|/v2/v2/a
CASES
describe 'servers: [{url: /top}]' 'servers: [{url: /path}]' "$key, servers: []"
test_that servers_of_the_path_replace_those_at_the_top has path /path/a
describe 'servers: [{url: /top}]' 'servers: [{url: /path}]' "$key, servers: [{url: /}]"
test_that servers_of_the_operation_replace_those_of_the_path has path /a
describe 'servers: [{url: /v1}]' '' "$key, requestBody: {content: {image/png: {}}}"
test_that a_finding_names_the_path_as_it_is_written ends 1 'operation POST /a: keyed-json-body'
printf '%s\n' 'openapi: 3.1.0' 'servers: [{url: /v1}]' 'paths: {/a: {get: {}}}' >"$work/api.yaml"
test_that the_prefix_does_not_rename_a_constant ends 0 'Route g_e_t_a{'

for servers in '[{url: /v1}, {url: /v2}]' '[{url: v1}]' "[{url: '/{v}'}]" "[{url: '/v1?a=b'}]" \
  '[{url: "http://h//v1"}]' '[/v1]' '{url: /v1}'; do
  describe "servers: $servers" '' "$key"
  test_that "servers $servers have no prefix" ends 2 'api.yaml:2: .*x-idempotency: {prefix'
  test_that "lint needs no prefix of $servers" ends_with 1 keyed-conflict "$tool" lint "$work/api.yaml"
done
describe '' 'servers: [{url: /v1}, {url: v2}]' "$key, x-idempotency: {prefix: /mine}"
test_that a_stated_prefix_replaces_the_servers has path /mine/a
describe "x-idempotency: {prefix: ''}" 'servers: [{url: /v1}]' "$key"
test_that an_empty_prefix_leaves_the_paths_alone has path /a

created() { # HEADER LINK TARGET PARAMETERS [OPTIONS]
  describe 'servers: [{url: /v1}]' '' "$key, x-idempotency: {${5:-}},
    responses: {'201': {headers: {$1: {}}, links: {$2: {operationId: $3, parameters: {$4}}}}}"
}
id="id: '\$response.body#/id'"
created location self getA "$id"
test_that the_link_self_gives_the_location has location '/v1/a/{resource_id}'
created Location self getA "path.$id"
test_that a_link_can_qualify_its_parameter has location '/v1/a/{resource_id}'
created Location self getA "$id" "location: ''"
test_that a_stated_location_replaces_the_link has location ''
created Other self getA "$id"
test_that no_location_without_the_header has location None
created Location receipt getA "$id"
test_that no_location_from_another_link has location None
created Location self getA 'id: "$response.body#/number"'
test_that no_location_from_another_member has location None
created Location self getPart "$id"
test_that no_location_with_a_second_parameter has location None
created Location self getA "$id, view: full"
test_that no_location_with_a_query has location None
created Location self nothing "$id"
test_that no_location_from_a_link_to_nothing has location None

while IFS='|' read -r option rule operation; do
  describe '' '' "$key, $operation, x-idempotency: {$option: true}"
  test_that "$option satisfies $rule" ends 0 'Route a{'
  describe "x-idempotency: {$option: true}" '' "$key, $operation, x-idempotency: {$option: false}"
  test_that "$rule holds without $option" ends 1 "$rule"
done <<'CASES'
upload|keyed-json-body|requestBody: {content: {image/png: {}}}
binary|keyed-json-response|responses: {'200': {content: {image/png: {}}}}
CASES
query='parameters: [{name: Idempotency-Key, in: header}, {name: q, in: query}]'
describe '' '' "$query, x-idempotency: {allows_query: true}"
test_that 'allows_query satisfies keyed-no-query' has allows_query True
describe '' '' "$query, x-idempotency: {upload: true, binary: true}"
test_that 'keyed-no-query holds without allows_query' ends 1 keyed-no-query

other='x-idempotency: {header: X-Key}'
describe "$other" '' 'parameters: [{name: x-key, in: header}]'
test_that another_header_makes_an_operation_keyed has keyed True
test_that the_table_names_that_header ends_with 0 '"key_header": "X-Key"' "$tool" operations "$work/api.yaml"
describe "$other" '' 'parameters: [{name: X-Key, in: query}]'
test_that another_header_is_refused_in_the_query ends 1 key-in-header
describe "$other" '' "$key"
test_that the_usual_header_is_refused_beside_another ends 1 'key-in-header.*X-Key'
describe "$other" '' ''
test_that a_warning_names_the_other_header ends 0 'some-key.*X-Key'
describe "$other" 'get: {operationId: keyHeader}' ''
test_that no_operation_takes_the_name_of_the_header ends 2 'has the name key_header'
describe 'x-idempotency: {header: X Key}' '' ''
test_that a_header_needs_a_valid_name ends 2 'api.yaml:2: x-idempotency: header must be'

while IFS='|' read -r member message; do
  describe '' '' "$key, x-idempotency: $member"
  test_that "x-idempotency: $member is refused" ends 2 "api.yaml:4: .*$message"
done <<'CASES'
true|must be a mapping
{tll: 1}|has no option "tll".* ttl,
{keyed: true}|has no option "keyed"
{header: X-Key}|top of the description
{ttl: 30d}|ttl must be a number of seconds
{ttl: -1}|ttl must be
{ttl: 1.5}|ttl must be
{ttl: '1'}|ttl must be
{ttl: 9223372036854775808}|ttl must be
{ttl: null}|ttl must be
{body_limit: 0}|body_limit must be
{body_limit: 1}, x-body-limit: 2|keep one of them
{in_steps: 1}|in_steps must be true or false
{upload: 'true'}|upload must be
{statement: 1}|statement must be
{statement: {a: b}}|statement must be
{statement: "a\0b"}|statement must be
{location: '/a/{id}'}|location must be.*{resource_id}
{location: "/a\r\nb"}|location must be
{prefix: v1}|prefix must be
{prefix: /v1/}|prefix must be
{ignored_fields: /a}|ignored_fields must be a list
{ignored_fields: [a]}|ignored_fields must be
{ignored_fields: [/a/*]}|ignored_fields must be
{ignored_fields: [/a~]}|ignored_fields must be
{replay_cookies: [[a]]}|replay_cookies must be
{temporary_statuses: [200]}|temporary_statuses must be
{final_statuses: [429]}|final_statuses must be
{final_statuses: [4294967698]}|final_statuses must be
{final_statuses: [402], temporary_statuses: [402]}|402 in both
CASES
describe '' '' "x-idempotency: {statement: a$(printf '\377')}"
test_that text_has_to_be_utf8 ends 2 'api.yaml:4: .*statement must be'

constants_are_right() {
  "$tool" operations --cpp --namespace api "$here/options.yaml" >"$work/options.hpp" &&
    "${CXX:-c++}" -std=c++20 -Wall -Wextra -Wpedantic -Werror -Iclient/include -I"$work" \
      "$here/options.cpp" -o "$work/options" && "$work/options"
}
test_that the_header_compiles_and_has_every_option constants_are_right
table_is_right() { "$tool" operations "$here/options.yaml" | diff "$here/options.json" -; }
test_that the_table_has_every_option table_is_right
