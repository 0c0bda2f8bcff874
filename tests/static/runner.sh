#!/usr/bin/env bash
# Tests the scripts that the other suites rely on: the runner sees each kind of failure, and an archive has the files of a checkout.
. "$(dirname "$0")/../support/lib.sh"

# A copy of the runner, whose only suite is this script.
run_suite() { # LIMIT SCRIPT
  mkdir -p "$work/tree/tests"
  printf '%s\n' "$2" >"$work/tree/suite.sh"
  cp tests/run.sh "$work/tree/tests"
  echo "planted hand 1 $1 @cpp bash suite.sh" >"$work/tree/tests/suites.txt"
  bash "$work/tree/tests/run.sh" planted
}
test_that 'a suite passes' ends_with 0 '^2 passed, 0 failed$' run_suite 600 'echo "ok one"; echo "a.py::test_b PASSED"'
for script in 'echo "not ok two"' 'exit 3' 'echo "a.py::test_b SKIPPED"' 'echo "[  FAILED  ] A.B (1 ms)"' 'echo "test a ... FAILED 1 ms"' 'sleep 600 &'; do
  test_that "the runner sees: $script" ends_with 1 '^1 passed, 1 failed$' run_suite 600 "echo 'ok one'; $script"
done
test_that 'the runner shows an early failure in a long log' ends_with 1 '^not ok early$' run_suite 600 'echo "not ok early"; seq 1000'
test_that 'the runner sees a suite without tests' ends_with 1 '^0 passed, 1 failed$' run_suite 600 true
test_that 'the runner sees a suite that hangs' ends_with 1 'reached its time limit' run_suite 1 'exec sleep 600'
test_that 'the runner shows what a suite leaves out' ends_with 0 '^  leaving out two$' run_suite 600 'echo "ok one"; echo "# leaving out two"'
test_that 'the runner refuses an unknown suite' ends_with 2 'there is no suite' tests/run.sh nonsense
test_that 'make test and the rest run each suite of make check once' diff <(tests/run.sh --list check | sort) <(tests/run.sh --list test rest | sort)
read -ra jobs < <(sed -n 's/^ *job: \[\(.*\)\]/\1/p' .github/workflows/check.yml | tr -d ,)
test_that 'the jobs of the workflow run each suite of the rest once' \
  diff <(tests/run.sh --list ci-rest | sort) <(tests/run.sh --list "${jobs[@]/#/ci-}" | sort)
read -ra parts < <(sed -n 's/^ *part: //p' .github/workflows/check-all.yml | xargs)
test_that 'the scheduled jobs run each suite of make check-all' \
  diff <(tests/run.sh --list all | sort) <(tests/run.sh --list "${parts[@]}" | sort)
test_that 'make check-all runs the tests of the packages only for their coverage' \
  diff <(printf 'coverage.%s\n' node python ruby) <(tests/run.sh --list all | grep -E '^coverage\.|\.package$' | sort)
test_that 'the list describes each suite, and no other' \
  diff <(tests/run.sh --list all citus oatpp | cut -d . -f 1 | sort -u) <(tests/run.sh --list | sed -nE 's/^([a-z].*) \([0-9]+ .*/\1/p' | tr -s ', ' '\n' | cut -d . -f 1 | sort -u)
test_that 'the check of a release runs all that CI runs' finds_nothing comm -23 <(tests/run.sh --list test ci-rest | sort) <(tests/run.sh --list candidate | sort)
test_that 'CI installs every package of make check, and the toolchain for macOS' \
  diff <(tests/run.sh --packages @everything @macos) <(tests/run.sh --packages ci-rest)
test_nothing 'an SQL suite needs no package beyond those of the build' "$(tests/run.sh --packages regress)"
test_nothing 'each set of packages is defined' \
  "$(grep -oE '@[a-z]+' tests/suites.txt | grep -vxF "$(grep -o '^@[a-z]*' tests/suites.txt)")"
targets_without_help() {
  grep -oE '(`|^    )make [a-z-]+' CONTRIBUTING.md | sed -E 's/.*make //; /^check-(all|candidate)$/!s/^check-.*/check-NAME/' |
    grep -vxF "$(MAKEFLAGS='' make help | awk '{ print $2 }')"
}
test_nothing 'make help lists each target that CONTRIBUTING.md names' "$(targets_without_help)"
test_that 'CI refuses an unknown job' ends_with 2 usage .ci/run nonsense

plans() { # GOAL STEP...: of installing and the two builds, make would do exactly these steps
  MAKEFLAGS='' make --dry-run JOBS=1 SUITES= "$1" >"$work/plan" 2>&1 || true
  diff <(echo "${*:2}") <(sed -nE 's/.*(packages)\.sh.*/\1/p; s/.*building the (extension).*/\1/p; s/.*--target (.*) --parallel.*/\1/p' "$work/plan" | xargs)
}
test_that 'an unknown suite installs and builds nothing' plans check-nonsense
PART=nonsense test_that 'an unknown part installs and builds nothing' plans check-all
PART=regress test_that 'a part builds only what it needs' plans check-all packages extension
test_that 'a linter needs no build' plans check-lint packages
test_that 'an SQL suite needs only the extension' plans check-regress packages extension
test_that 'the doctor needs only its own program' plans check-doctor packages extension idempotency-doctor

# An archive that has been built in, and that has a new file.
mkdir "$work/archive"
tests/support/files.sh | tar --create --files-from=- | tar --extract --directory="$work/archive"
(cd "$work/archive" && mkdir -p build client/node/test/node_modules && touch build/a.py client/node/test/node_modules/a.js extension/begin.o client/new.py)
test_that 'an archive has the files of the checkout, and each new one' \
  diff <({ tests/support/files.sh && echo client/new.py; } | sort) <("$work/archive/tests/support/files.sh" | sort)
test_that 'an archive leaves out the earlier releases' ends_with 0 '^leaving out' "$work/archive/tests/run.sh" upgrade labels
test_that 'an archive leaves out the suites that clone it' \
  ends_with 0 '^leaving out matrix.17 matrix.18 drogon.oldest drogon.newest, because' "$work/archive/tests/run.sh" matrix drogon labels
test_that 'a run that leaves out everything is no success' ends_with 2 '^leaving out' "$work/archive/tests/run.sh" upgrade

# Neither a compiler nor PostgreSQL: only what every system with bash has.
mkdir "$work/basics"
for program in bash cat cut dirname grep make nproc readlink sed tee xargs; do ln -s "$(command -v "$program")" "$work/basics"; done
in_archive() { env --chdir="$work/archive" PATH="$work/basics" "$@"; }
echo '-- a new line' >>"$work/archive/sql/requests/effects.sql"
test_that 'a stale schema.sql is seen' ends_with 2 'schema.sql is stale; run: make schema' make -C "$work/archive" codegen-check
test_that 'make schema needs only bash' finds_nothing in_archive make schema
for file in node python/pg_idempotency ruby; do
  test_that "make schema writes client/$file/schema.sql" grep -x -e '-- a new line' "$work/archive/client/$file/schema.sql"
done
