#!/usr/bin/env bash
# Compares canonical JSON and the fingerprint with the published vectors, and with an independent reader on random documents.
# "long" runs tens of thousands of documents in place of thousands.
. "$(dirname "$0")/../support/lib.sh"

form_fits_in() { # MEGABYTES PIECE: the form is 1 MiB of that piece
  python3 -c 'import sys; print(sys.argv[1] * (2**20 // len(sys.argv[1])), end="")' "$2" |
    prlimit --data=$(($1 * 1024 * 1024)) "$build/idempotency-fingerprint" --content-type application/x-www-form-urlencoded POST /
}

differential=(tests/faults/fuzz/differential.py "$build/tests/unit_tests")
requests=(tests/faults/fuzz/random_requests.py "$build/tests/unit_tests")
if [ "${1:-}" = long ]; then
  test_that 'tens of thousands of documents' "${differential[@]}" --documents 30000 --mutations 30000 --numbers 500000 --seed 2
  test_that 'a hundred thousand requests' "${requests[@]}" --requests 100000 --seed 2
else
  test_that 'the vectors are what generate.py writes' tests/vectors/generate.py --check
  test_that 'the vectors of requests are what generate_requests.py writes' tests/vectors/generate_requests.py --check
  test_that 'the tool agrees with the vectors' tests/vectors/check_tool.py "$build/idempotency-fingerprint"
  test_that 'thousands of documents' "${differential[@]}"
  test_that 'thousands of requests' "${requests[@]}"
  test_that 'a form of empty fields stays under a memory cap' form_fits_in 64 'a&'
  test_that 'a field name of brackets stays under a memory cap' form_fits_in 32 '['
fi
