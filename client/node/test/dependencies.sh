#!/usr/bin/env bash
# Installs the packages of a lock file under the build folder, and prints the path of their
# node_modules. Later calls reuse it until the lock file changes. A node_modules in client/node
# would be visible to the other suites, which install and pack that folder at the same time.
# Called by prepare.sh and tests/static/javascript.sh: dependencies.sh FOLDER BUILD-FOLDER
set -euo pipefail

manifests=("$1/package.json" "$1/package-lock.json")
# npm ci fails in a folder whose path has a symbolic link.
target=$(realpath --canonicalize-missing "$2")/npm/$(cat "${manifests[@]}" | sha256sum | cut -c 1-16)

# Several suites need the same packages at once. One installs them, and the others wait.
mkdir -p "$(dirname "$target")"
exec {lock}>"$target.lock"
flock "$lock"

if [ ! -d "$target" ]; then
  # The folder gets its name when it is complete, so a failed installation leaves nothing behind.
  partial=$target.$$
  trap 'rm -rf "$partial"' EXIT
  mkdir -p "$partial"
  cp "${manifests[@]}" "$partial"
  npm ci --prefix "$partial" --no-audit --no-fund --ignore-scripts --loglevel=error >&2
  mv --no-target-directory "$partial" "$target"
fi
echo "$target/node_modules"
