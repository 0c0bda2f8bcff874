#!/usr/bin/env bash
# Runs the tests of the Node package with node:test, against a server of their own.
#
#   npm test --prefix client/node
#   npm test --prefix client/node -- hooks.test.mjs
#   npm test --prefix client/node -- hooks.test.mjs --test-name-pattern='a part of the name'
#
# Each argument that is not a test file goes to node. With COMBINATIONS=all, the tests of shared
# rules run in each framework, and not only in one.
. "$(dirname "$0")/prepare.sh"

install_tests
files=() options=()
for argument in "$@"; do
  case $argument in
    *.test.m[jt]s) files+=("$tests/${argument##*/}") ;;
    *) options+=("$argument") ;;
  esac
done
[ ${#files[@]} != 0 ] || files=("$tests"/*.test.{mjs,mts})
[[ ${files[*]} != *.mts* ]] || compile_tests

if [[ ${options[*]} != *--test-reporter* ]]; then
  if [ -t 1 ]; then options+=(--test-reporter=spec); else options+=(--test-reporter=tap); fi
fi

start_databases
node --test "${options[@]}" "${files[@]/%.mts/.mjs}" || failed=1
