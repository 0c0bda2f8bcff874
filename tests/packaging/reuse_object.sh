#!/usr/bin/env bash
# Runs before the compiler, and takes an object file from the build folder of the tests if it is there.
# Usage: reuse_object.sh BUILD-FOLDER COMPILER ARGUMENT...
set -euo pipefail

built=$1
shift
object=$(printf '%s\n' "$@" | sed -n '/^-o$/{n;p}')
if [ -f "$built/$object" ]; then exec cp "$built/$object" "$object"; fi
exec "$@"
