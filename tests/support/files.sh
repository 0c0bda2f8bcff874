#!/usr/bin/env bash
# Prints the files of the project, one per line: those that git knows or would add. A source archive has no git, so there it reads .gitignore itself.
set -euo pipefail
cd "$(dirname "$0")/../.."

if [ -e .git ] && git ls-files >/dev/null 2>&1; then
  # A file that was deleted is known until the next commit.
  git ls-files --cached --others --exclude-standard | { grep -vxFf <(git ls-files --deleted) || true; }
  exit
fi
ignored=(-name .git)
while IFS= read -r pattern; do
  pattern=${pattern%/}
  case $pattern in
    /*) ignored+=(-o -path ".$pattern") ;;
    *) ignored+=(-o -name "$pattern") ;;
  esac
done <.gitignore
find . \( "${ignored[@]}" \) -prune -o \( -type f -o -type l \) -print | sed 's|^\./||' | LC_ALL=C sort
