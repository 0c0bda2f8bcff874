#!/usr/bin/env bash
# Builds the site into a folder: Doxygen reads the headers, Sphinx makes one site of README, pages and reference. Warnings are errors.
# Called by make docs and tests/docs/site.py.
#
#   build FOLDER
set -euo pipefail
cd "$(dirname "$0")/../.."

[ $# = 1 ] || { sed -n '5s/^#   /usage: docs\/site\//p' "$0" >&2; exit 2; }
mkdir -p "$1"
folder=$(realpath "$1") source=$(realpath "$1")/source
export DOXYGEN_OUTPUT=$folder/doxygen
rm -rf "${folder:?}"/{source,doxygen,html,doctrees}
mkdir -p "$source/reference" "$DOXYGEN_OUTPUT"

doxygen docs/site/Doxyfile
# Each file would declare its namespace again.
sed -i '/<innernamespace /d' "$DOXYGEN_OUTPUT"/xml/*_8h*.xml
# Sphinx cannot parse a default that is a lambda or has designators.
sed -i -E '/<initializer>= (\[\]|\{\.).*<\/initializer>/d' "$DOXYGEN_OUTPUT"/xml/struct*.xml

# The pages, with the sources beside them for the links that lead there. The README is the front page.
cp -r docs client migrations tests CONTRIBUTING.md LICENSE META.json "$source"
for part in extension sql debian Makefile; do ln -s "$PWD/$part" "$source/$part"; done
cat README.md docs/site/navigation.md >"$source/index.md"
# Other folders have a README too, so only the path to the top one changes.
find "$source/docs" "$source/client" "$source/CONTRIBUTING.md" -name '*.md' | while IFS= read -r page; do
  readme=$(realpath --relative-to="${page%/*}" "$source/README.md")
  sed -i "s|](${readme//./\\.}|](${readme%README.md}index.md|g" "$page"
done

# A page for each public header, in the order of its use.
{
  printf '# C++ reference\n\nThe public headers of the library.\n\n```{toctree}\n:maxdepth: 1\n\n'
  for header in at_most_once message protocol blocking own_commits own_commits_blocking service operation context stage http problem transaction keyed_request pool observer error version; do echo "include/idempotency/$header.hpp"; done |
    cat - <(cd client && ls include/idempotency/{adapters/*,core/{canonical_json,fingerprint,key,sqlstate,uuid}}.hpp) |
    while IFS= read -r header; do
      page=$(basename "${header%.*}")
      echo "$page"
      case $page in
        # These pages show the whole header, because Doxygen would drop its tutorial and its free functions.
        at_most_once* | message) printf '# %s\n\n```{literalinclude} ../client/%s\n:language: cpp\n```\n' "${header##*/}" "$header" ;;
        *) printf '# %s\n\n```{doxygenfile} %s\n:project: cpp\n```\n' "${header##*/}" "$header" ;;
      esac >"$source/reference/$page.md"
    done
  printf '```\n'
} >"$source/reference/cpp.md"

# Python's own warnings are about the modules of Sphinx and not about a page.
PYTHONDONTWRITEBYTECODE=1 PYTHONWARNINGS=ignore sphinx-build -q -W --keep-going -b html -c docs/site -d "$folder/doctrees" "$source" "$folder/html"
