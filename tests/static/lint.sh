#!/usr/bin/env bash
# Checks scripts and texts: shellcheck, clang-format, and the rules that hold for every file. Prints a line per rule.
# Called by make lint and tests/run.sh.
. "$(dirname "$0")/../support/lib.sh"

# The tracked files, or everything when this is no checkout.
if git rev-parse --is-inside-work-tree >/dev/null 2>&1; then
  mapfile -t files < <(git ls-files --cached --others --exclude-standard)
else
  mapfile -t files < <(find . -type f -not -path './build/*' | sed 's|^\./||')
fi
# The programs of released versions stay as they were.
mapfile -t files < <(printf '%s\n' "${files[@]}" | grep -v '^tests/released/[0-9]')
of() { printf '%s\n' "${files[@]}" | grep -E "$1" || true; }
mapfile -t sources < <(of '\.(cpp|hpp|c|h)$')
mapfile -t scripts < <(grep -lE '^#!/usr/bin/env bash|^# shellcheck shell=bash' "${files[@]}" 2>/dev/null)

test_nothing no_dash_but_the_hyphen "$(grep -nP '[\x{2010}-\x{2015}]' "${files[@]}" 2>/dev/null || true)"
test_nothing no_trailing_white_space "$(printf '%s\n' "${files[@]}" | grep -vE '\.out$|/vectors/|/corpus/' | xargs grep -nE '[[:space:]]+$' 2>/dev/null || true)"
test_nothing sources_begin_with_a_comment "$(for file in "${sources[@]}"; do
  head -n 1 "$file" | grep -q '^//' || echo "$file"
done)"
# Files that people write. Tests do not expect or read them, and they are not migrations or released SQL, which never change.
mapfile -t written < <(of '' | grep -vE '\.(out|expected|json|svg|png|dict|sha256)$|/corpus/|^tests/tools/openapi/(rules|unusable)/|^migrations/.*\.sql$|^sql/pg_idempotency--|/schema\.sql$')
# A response is not an answer, and a retry is not a repeat.
test_nothing one_word_for_one_thing "$(grep -nwiE 'answer(s|ed|ing)?|(a|the|each|every) repeat|repeats|whoever|whatever|beneath|anew|shim' "${written[@]}" |
  grep -v '^tests/static/lint.sh:' || true)"
# A sentence starts with the one who does something, not with "What ..." or "Who ...".
test_nothing sentences_start_with_a_subject "$(grep -nE '^[[:space:]]*(//|///|--|#|/?\*+) (What|Who|Whose) [^?]*$' "${written[@]}" || true)"
test_nothing no_file_over_600_lines "$(wc -l "${written[@]}" | awk '$1 > 600 && $2 != "total" { print $2 ": " $1 }')"
# Places where twelve lines in a row are the same but for white space; comments, includes and lone brackets are no lines.
repeated() {
  awk '
    FNR == 1 { count = 0 }
    { gsub(/[[:space:]]+/, " "); sub(/^ /, ""); sub(/ $/, "") }
    length($0) <= 3 || /^(\/\/|#|--|\*)/ { next }
    {
      line[count % 12] = $0; number[count % 12] = FNR; count++
      if (count < 12) next
      text = ""
      for (i = 0; i < 12; i++) text = text line[(count + i) % 12] "\n"
      place = FILENAME ":" number[count % 12]
      if (text in first) print first[text] " = " place; else first[text] = place
    }' "$@"
}
# Pages show whole programs of client/examples. tests/docs/examples.sh compares them.
mapfile -t code < <(printf '%s\n' "${written[@]}" | grep -v '\.md$')
test_nothing no_code_repeated "$(repeated "${code[@]}")"
seq 100 111 | sed 's/.*/call(&);/' | tee "$work/a" | sed 's/^/    /' >"$work/b"
test_nothing repeated_code_is_seen "$([ "$(repeated "$work"/{a,b})" = "$work/a:1 = $work/b:1" ] || echo 'twelve equal lines were not found')"
sed 6d "$work/b" >"$work/c"
test_nothing eleven_lines_may_be_alike "$(repeated "$work"/{a,c})"
test_nothing nothing_left_open "$(grep -nE 'TODO|FIXME' "${sources[@]}" "${scripts[@]}" | grep -v '^tests/static/lint.sh:' || true)"
# Left out: variables that a sourced file sets or reads, and cd, since a script ends at the first error.
if command -v shellcheck >/dev/null; then
  test_nothing shellcheck "$(shellcheck --severity=warning --exclude=SC2034,SC2154,SC2164,SC2120 "${scripts[@]}" || true)"
fi
if command -v codespell >/dev/null; then
  test_nothing codespell "$(of '\.(cpp|hpp|c|h|md|sql|spec|sh)$|^Makefile$' | xargs codespell --ignore-words-list=brin,crate || true)"
fi
# The newer files in Python. JavaScript has its turn in the suite node, where its linter is installed.
mapfile -t python < <(of '^client/python/pg_idempotency/forms\.py$|/contract[a-z_]*\.py$|^tests/histories/.*\.py$|^tests/support/program\.py$')
if command -v flake8 >/dev/null && command -v mypy >/dev/null; then
  test_nothing flake8 "$(flake8 --max-line-length 170 --extend-ignore E402 "${python[@]}" || true)"
  test_nothing mypy "$(mypy --strict --follow-imports silent --ignore-missing-imports --cache-dir /dev/null client/python/pg_idempotency/forms.py tests/conformance/contract.py \
    tests/histories/{record,judge,planted}.py tests/support/program.py |
    grep -v '^Success' || true)"
fi
mapfile -t ruby < <(of '\.(rb|ru|gemspec)$')
if command -v rubocop >/dev/null; then
  test_nothing rubocop "$(rubocop --config client/ruby/.rubocop.yml --format emacs --cache false "${ruby[@]}" || true)"
fi
# Judged by one version: each has a layout of its own.
if grep -q 'version 14\.' <<<"$(clang-format --version 2>/dev/null)"; then
  mapfile -t cpp < <(of '\.(cpp|hpp)$')
  test_nothing clang_format "$(clang-format --dry-run "${cpp[@]}" 2>&1 | sed -n 's/^\([^:]*:[0-9]*\):.*clang-format-violations.*/\1 (make format)/p')"
fi
