#!/usr/bin/env bash
# Builds the conformance service of client/go as FOLDER/service.
#
#   build.sh FOLDER
set -euo pipefail
folder=$(realpath -m "$1")
cd "$(dirname "$0")/../../../.."
. tests/conformance/apps/go/toolchain.sh
go -C tests/conformance/apps/go build -race -o "$folder/service" .
