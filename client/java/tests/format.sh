#!/usr/bin/env bash
# Runs google-java-format on the package, its example and its tests.
#
#   format.sh            prints the files that it would change
#   format.sh --write    changes them
set -euo pipefail
cd "$(dirname "$0")/../../.."
version=1.28.0 # the last one for Java 17
folder=${BUILD:-build}/java
jar=$folder/google-java-format-$version-all-deps.jar

if [ ! -e "$jar" ]; then
  tests/support/packages.sh default-jdk-headless maven
  mkdir -p ~/.m2/repository
  said=$(flock ~/.m2/repository mvn --batch-mode --quiet org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy \
    -Dartifact="com.google.googlejavaformat:google-java-format:$version:jar:all-deps" \
    -DoutputDirectory="$folder" 2>&1) || { echo "$said" >&2 && exit 1; }
fi
mode=(--dry-run --set-exit-if-changed)
[ "${1:-}" != --write ] || mode=(--replace)
find client/java tests/conformance/apps/java -name '*.java' -exec java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -jar "$jar" "${mode[@]}" {} +
