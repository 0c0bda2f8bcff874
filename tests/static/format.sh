#!/usr/bin/env bash
# Formats the files whose format the linters check. SQL has no formatter: lint.sh checks its width.
# Called by make format.
. "$(dirname "$0")/lib.sh"

files_like '\.(cpp|hpp)$' | xargs clang-format -i
scripts_to_format | xargs shfmt --write
black --quiet client/python/pg_idempotency
rubocop --fix-layout --format quiet
tests/static/javascript.sh format
