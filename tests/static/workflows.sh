#!/usr/bin/env bash
# Checks the GitHub workflows with actionlint. Debian lacks it, so micromamba takes it from conda-forge.
. "$(dirname "$0")/../support/lib.sh"

micromamba create --yes --quiet --prefix "$work/tools" --override-channels --channel conda-forge actionlint
actionlint=$work/tools/bin/actionlint

test_that 'the workflows pass actionlint' "$actionlint" .github/workflows/*.yml
