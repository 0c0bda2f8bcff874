#!/usr/bin/env bash
# Installs tests/requirements.txt into a virtual environment in BUILD-FOLDER/venv, with the Python of
# .python-version. Later calls reuse the environment until one of those two files changes.
# Usage: venv.sh BUILD-FOLDER
set -euo pipefail

root=$(cd "$(dirname "$0")/../.." && pwd)
venv=$1/venv
version=$(cat "$root/.python-version")
# The scripts in an environment name its path, so the environment of a moved checkout is stale too.
wanted() { echo "$root" && cat "$root/.python-version" "$root/tests/requirements.txt"; }

# Several suites need the same packages at once. One installs them, and the others wait.
mkdir -p "$1"
exec {lock}>"$venv.lock"
flock "$lock"
if [ -x "$venv/bin/python3" ] && wanted | cmp -s - "$venv/installed"; then exit 0; fi

python=$("python$version" -c 'import os, sys; print(os.path.realpath(sys.executable))') || {
  echo "these tests need python$version on the PATH. pyenv, uv and conda-forge have it." >&2
  exit 1
}
echo "installing tests/requirements.txt into $venv" >&2
"$python" -m venv --clear "$venv"
"$venv/bin/python3" -m pip install --quiet --disable-pip-version-check --requirement "$root/tests/requirements.txt" >&2
wanted >"$venv/installed"
