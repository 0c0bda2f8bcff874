#!/usr/bin/env bash
# Builds the fuzz targets with the address and undefined behaviour sanitizers and runs each for some seconds.
# Usage: tests/faults/fuzz/run.sh [SECONDS_EACH, default 60].
. "$(dirname "$0")/../../support/lib.sh"

tests/support/packages.sh clang-22 libclang-rt-22-dev
seconds=${1:-60}
folder=$build/fuzz
mkdir -p "$folder"
for target in canonical_json http_fingerprint key; do
  "${CLANGXX:-clang++-22}" -std=c++23 -O1 -g -fsanitize=fuzzer,address,undefined -fno-sanitize-recover=all -Iclient -Iclient/include \
    "tests/faults/fuzz/${target}_fuzzer.cpp" client/core/*.cpp -lcrypto -o "$folder/${target}_fuzzer"
  mkdir -p "$folder/$target"
  # New inputs go to the first folder; the committed corpus is only read.
  "$folder/${target}_fuzzer" -max_total_time="$seconds" -timeout=10 -max_len=8192 -dict=tests/faults/fuzz/json.dict -artifact_prefix="$folder/" \
    -print_final_stats=1 "$folder/$target" "tests/faults/fuzz/corpus/$target" >"$folder/$target.log" 2>&1 || { tail -n 40 "$folder/$target.log"; exit 1; }
  echo "ok $target: $(sed -n 's/^stat::number_of_executed_units: *//p' "$folder/$target.log") inputs in $seconds s"
done
