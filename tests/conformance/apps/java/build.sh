#!/usr/bin/env bash
# Builds the conformance service of client/java. Called by services.sh and client/java/tests/run.sh.
#
#   build.sh FOLDER    gets the classes, the jars, and a Maven repository with the package
#
# Further arguments go to Maven, such as -Dtomcat.version=10.1.59.
set -euo pipefail
folder=$(realpath -m "${1:?usage: build.sh FOLDER}")
cd "$(dirname "$0")/../../../.."
here=tests/conformance/apps/java

# Maven prints colour codes even when it is quiet, and they would hide the first line of a test.
# Suites run side by side, and Maven does not lock its downloads.
maven() {
  local said
  said=$(flock ~/.m2/repository mvn --batch-mode --quiet -Dmaven.repo.local="$folder/repository" "$@" 2>&1) ||
    { echo "$said" >&2 && exit 1; }
}

tests/support/packages.sh default-jdk-headless maven
# This repository shares the downloads of the user's, and keeps what we install to itself.
mkdir -p "$folder/repository"
for group in ch com commons-{codec,io} io jakarta javax net org tools; do
  mkdir -p ~/.m2/repository/"$group"
  ln -sfn ~/.m2/repository/"$group" "$folder/repository/$group"
done

mkdir -p "$folder/package"
cp -r client/java/{pom.xml,LICENSE,src} "$folder/package"
maven --file "$folder/package" -Dmaven.compiler.failOnWarning install
cp "$folder"/package/target/*.jar "$folder"
maven --file "$here/pom.xml" -DoutputDirectory="$folder" "${@:2}" \
  org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies
javac -Xlint:all -Werror --release 17 -encoding UTF-8 -d "$folder" -cp "$folder/*" "$here"/*.java
