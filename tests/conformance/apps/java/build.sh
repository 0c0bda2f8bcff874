#!/usr/bin/env bash
# Builds the conformance service of the servlet filter. Called by services.sh.
#
#   build.sh FOLDER    gets the classes and the jars
#
# Further arguments go to Maven, such as -Dtomcat.version=10.1.59.
set -euo pipefail
folder=$(realpath -m "${1:?usage: build.sh FOLDER}")
cd "$(dirname "$0")/../../../.."
here=tests/conformance/apps/java

tests/support/packages.sh default-jdk-headless maven
# Maven prints colour codes even when it is quiet, and they would hide the first line of a test.
said=$(mvn --batch-mode --quiet --file "$here/pom.xml" -DoutputDirectory="$folder" "${@:2}" \
  org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies 2>&1) ||
  { echo "$said" >&2 && exit 1; }
javac -Xlint:all -Werror --release 17 -encoding UTF-8 -d "$folder" -cp "$folder/*" \
  client/examples/languages/AtMostOnceFilter.java "$here"/*.java
