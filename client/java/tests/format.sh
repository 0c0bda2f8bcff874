#!/usr/bin/env bash
# Runs google-java-format on the package, its example and its tests.
#
#   format.sh            prints the files that it would change
#   format.sh --write    changes them
set -euo pipefail
cd "$(dirname "$0")/../../.."
version=2.0.0
folder=${BUILD:-build}/java
jar=$folder/google-java-format-$version-all-deps.jar

if [ ! -e "$jar" ]; then
  . tests/conformance/apps/java/toolchain.sh
  mkdir -p ~/.m2/repository
  flock ~/.m2/repository mvn --batch-mode --quiet org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy \
    -Dartifact="com.google.googlejavaformat:google-java-format:$version:jar:all-deps" \
    -DoutputDirectory="$folder" >&2
fi
mode=(--dry-run --set-exit-if-changed)
[ "${1:-}" != --write ] || mode=(--replace)
find client/java tests/conformance/apps/java tests/bench/apps -name '*.java' -exec java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -jar "$jar" "${mode[@]}" {} +
