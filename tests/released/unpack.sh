#!/usr/bin/env bash
# Takes the files that .gitignore in this folder lists from the commit of each release. Called by tests/run.sh.
#
#   unpack.sh [--possible]   with the option, it only tells by its exit status whether git has those commits
set -euo pipefail
cd "$(dirname "$0")/../.."

declare -A commits=(
  [1.0]=66b7b1377a1d5d7e0e50a6d13052bcc5c8981cdd
  [1.2]=19745f79c117a40dafb806b23bd4f5719cb7c547
  [1.3]=2a03edb9a0be2c6f7bf7b004a983cc2b86c0cd13
  [1.4]=24e096daf6e560ccbd2e09ecf696bb71e96cb16f
)

case "$*" in
  '') ;;
  --possible) [ -e .git ] && git rev-list --no-walk "${commits[@]}" >/dev/null 2>&1 && exit 0 || exit 1 ;;
  *) sed -n '4s/^#   /usage: /p' tests/released/unpack.sh >&2 && exit 2 ;;
esac

for version in "${!commits[@]}"; do
  mapfile -t paths < <(sed -n "s|^/$version/||p" tests/released/.gitignore)
  git archive "${commits[$version]}" "${paths[@]}" | tar --extract --no-same-owner --directory="tests/released/$version"
done
