#!/usr/bin/env bash
# idempotency-openapi on descriptions of every kind: what it prints and how it ends, against the files beside them. Prints a line per test.
# With --accept it writes the expected files.
. "$(dirname "$0")/../../support/lib.sh"

tool=$build/idempotency-openapi
root=$PWD example=$PWD/client/examples/openapi.yaml
cd tests/tools/openapi
# The output and the exit status.
run() {
  local status=0
  "$tool" "$@" >"$work/out" 2>&1 || status=$?
  sed -E 's/(is not YAML or JSON: )[^;]*/\1.../' "$work/out"  # the words are the library's
  [ "$status" = 0 ] || echo "exit status $status"
}

accept=${1:-}
for file in rules/*.yaml rules/*.json unusable/*; do
  case $file in *.expected) continue ;; esac
  run lint "$file" >"$work/printed"
  [ "$accept" != --accept ] || cp "$work/printed" "$file.expected"
  test_that "$(basename "${file%.*}")" diff "$file.expected" "$work/printed"
done
prints() { grep -qF -- "$1" "$work/printed" || { echo "not printed: $1"; cat "$work/printed"; return 1; }; }
query=rules/GenerateRejectsKeyedOperationWithQuery.yaml

run lint "$example" >"$work/printed"
test_that RealSpec_KeyedOperationsReplayable diff /dev/null "$work/printed"

run operations "$query" >"$work/printed"
test_that operations_names_what_breaks_a_rule prints 'operation POST /orders: keyed-no-query'
test_that operations_ends_with_1_then prints 'exit status 1'
run operations rules/RejectsKeyInHeader.yaml >"$work/printed"
test_that operations_refuses_a_key_that_would_be_ignored prints 'exit status 1'
run operations rules/WarnsWithoutAnyKey.yaml >"$work/printed"
test_that operations_warns_without_any_key prints 'operation POST /orders: some-key'
test_that operations_writes_the_table_then prints '"action": "createOrder"'
sed 's/^openapi: .*/openapi: 3.2.0/' "$example" >"$work/newer.yaml"
run lint "$work/newer.yaml" >"$work/printed"
test_that openapi_3.2 diff /dev/null "$work/printed"

run operations merge_keys.yaml >"$work/printed"
test_that merge_keys_are_resolved python3 -c '
import json, sys
table = {o["action"]: (o["keyed"], o["key_required"]) for o in json.load(open(sys.argv[1]))["operations"]}
required, optional, none = (True, True), (True, False), (False, False)
assert table == {
    "inOperation": required, "inParameter": optional, "inPath": required, "ownMemberWins": none, "firstSourceWins": optional,
    "laterSourceAdds": required, "inSource": required, "behindReference": required, "inQuotes": none}, table' "$work/printed"

run operations --rule keyed-no-query=off queries.yaml >"$work/printed"
test_that operations_allows_a_query_only_where_a_key_meets_one python3 -c '
import json, sys
allowed = {o["action"] for o in json.load(open(sys.argv[1]))["operations"] if o.get("allows_query")}
assert allowed == {"withParameter", "withApiKey"}, allowed' "$work/printed"
run operations --cpp --rule keyed-no-query=warning queries.yaml >"$work/printed"
test_that the_header_allows_the_query prints '.allows_query = true'
test_that operations_prints_a_warning_that_was_asked_for prints 'operation POST /orders: keyed-no-query'
run operations --rule some-key=error rules/WarnsWithoutAnyKey.yaml >"$work/printed"
test_that operations_can_make_a_warning_an_error prints 'exit status 1'

run lint --rule keyed-no-query=off "$query" >"$work/printed"
test_that a_rule_can_be_turned_off diff /dev/null "$work/printed"
run lint --rule keyed-no-query=warning --format json "$query" >"$work/printed"
test_that a_rule_can_become_a_warning prints '"severity": "warning"'
test_that a_finding_ends_with_1 prints 'exit status 1'
run lint --format json "$query" rules/WarnsOfKeyedGet.yaml | sed '/^exit status/d' >"$work/printed"
test_that several_files_are_one_json_array python3 -c '
import json, sys
findings = json.load(open(sys.argv[1]))
assert {f["file"] for f in findings} == {"'"$query"'", "rules/WarnsOfKeyedGet.yaml"}, findings
assert findings[0] | {"message": ""} == {"file": "'"$query"'", "line": 10, "method": "POST", "path": "/orders", "rule": "keyed-no-query", "severity": "error", "message": ""}, findings[0]' "$work/printed"
run lint --format sarif "$query" | sed '/^exit status/d' >"$work/printed"
test_that sarif_names_rule_and_line python3 -c '
import json, sys
run = json.load(open(sys.argv[1]))["runs"][0]
result = run["results"][0]
assert result["ruleId"] in {rule["id"] for rule in run["tool"]["driver"]["rules"]}
assert result["level"] == "error" and result["locations"][0]["physicalLocation"]["region"]["startLine"] == 10' "$work/printed"

for arguments in '' 'lint' 'lint --rule nothing=off x' 'lint --rule keyed-no-query=maybe x' 'lint --format xml x' 'operations' 'operations --rule nothing=off x' 'check x'; do
  # shellcheck disable=SC2086
  run $arguments >"$work/printed"
  test_that "usage error: ${arguments:-nothing}" prints '[OPTIONS]'
  test_that "usage error ends with 2: ${arguments:-nothing}" prints 'exit status 2'
done
run lint none.yaml >"$work/printed"
test_that a_file_that_is_not_there prints 'none.yaml: cannot be read'
run lint rules >"$work/printed"
test_that a_folder prints 'rules: is a folder'
run --help >"$work/printed"
test_that help prints '[OPTIONS]'
run lint --help >"$work/printed"
test_that help_lists_the_rules prints 'keyed-etag-version'

# Five megabytes, in seconds; and a schema that its aliases would make endless.
python3 - "$work" "$example" <<'PYTHON'
import pathlib, sys
work = pathlib.Path(sys.argv[1])
head, rest = pathlib.Path(sys.argv[2]).read_text().split("paths:\n", 1)
paths, components = rest.split("components:\n", 1)
copies = [paths.replace("  /", f"  /v{i}/").replace("operationId: ", f"operationId: v{i}_") for i in range(5 * 2**20 // len(paths) + 1)]
(work / "large.yaml").write_text(head + "paths:\n" + "".join(copies) + "components:\n" + components)
schemas = ["x0: &x0 {required: [version], properties: {version: {type: integer}}}"]
schemas += [f"x{i}: &x{i} {{allOf: [*x{i - 1}, *x{i - 1}]}}" for i in range(1, 60)]
operation = "{operationId: a, parameters: [{name: Idempotency-Key, in: header}], responses: {'200': {headers: {ETag: {}}, content: {application/json: {schema: *x59}}}}}"
(work / "aliases.yaml").write_text("openapi: 3.1.0\n" + "\n".join(schemas) + f"\npaths: {{/a: {{put: {operation}}}}}\n")
(work / "pairs.json").write_text('{"openapi": "3.1.0", "info": {"title": "\\ud83d\\ude00"}, "paths": {}}')
(work / "bom.yaml").write_bytes(b"\xef\xbb\xbfopenapi: 3.1.0\r\npaths: {}\r\n")
PYTHON
run lint "$work/large.yaml" >"$work/printed"
test_that five_megabytes diff /dev/null "$work/printed"
run lint --rule keyed-conflict=off --rule keyed-replay-header=off "$work/aliases.yaml" >"$work/printed"
test_that a_schema_of_aliases diff /dev/null "$work/printed"
run lint "$work/pairs.json" >"$work/printed"
test_that surrogate_pairs_in_json diff /dev/null "$work/printed"
run lint "$work/bom.yaml" >"$work/printed"
test_that byte_order_mark_and_carriage_returns diff /dev/null "$work/printed"

printf '%s\n' 'openapi: 3.1.0' 'paths: {/a: {get: {operationId: a}, post: {operationId: a}}}' >"$work/twice.yaml"
run operations --cpp "$work/twice.yaml" >"$work/printed"
test_that two_operations_of_one_name prints 'change its operationId'
run operations --cpp "$example" >"$work/operations.hpp"
printf '%s\n' 'openapi: 3.1.0' 'paths:' '  /a: {get: {operationId: register}, put: {operationId: staticCast}, head: {operationId: errno}}' \
  '  /b: {get: {operationId: Delete}, put: {operationId: alignas}, head: {operationId: xor_eq}, options: {operationId: import}}' >"$work/keywords.yaml"
"$tool" operations --cpp --namespace keywords "$work/keywords.yaml" >"$work/keywords.hpp" 2>/dev/null
run operations --cpp --namespace queries --rule keyed-no-query=off queries.yaml >"$work/queries.hpp"
printf '%s\n' '#include "operations.hpp"' '#include "keywords.hpp"' '#include "queries.hpp"' \
  'using keywords::register_, keywords::delete_, keywords::import;' >"$work/operations.cpp"
test_that the_headers_compile_even_with_keywords "${CXX:-c++}" -std=c++23 -fsyntax-only -Wall -Wextra -Werror -I"$root/client/include" -I"$work" "$work/operations.cpp"
"$root/tests/tools/openapi/routes.sh" || failed=1
