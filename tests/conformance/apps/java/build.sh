#!/usr/bin/env bash
# Builds the conformance service of client/java.
#
#   build.sh FOLDER    gets the classes, the jars, and a Maven repository with the package
#
# Further arguments go to Maven, such as -Dtomcat.version=10.1.59.
# Later calls reuse the result until a source, an argument, the JDK or Maven changes.
set -euo pipefail
folder=$(realpath -m "${1:?usage: build.sh FOLDER}")
cd "$(dirname "$0")/../../../.."
here=tests/conformance/apps/java
sources=(client/java/{pom.xml,LICENSE,src})

# This repository shares the downloads of the user's, and keeps what we install to itself.
link_repository() { # FOLDER
  local group
  mkdir -p "$1/repository"
  for group in ch com commons-{codec,io} io jakarta javax net org tools; do
    mkdir -p ~/.m2/repository/"$group"
    ln -sfn ~/.m2/repository/"$group" "$1/repository/$group"
  done
}

# Suites run side by side, and Maven's own locks do not cover the downloads that repositories share.
maven() { # FOLDER ARGUMENT...
  flock ~/.m2/repository mvn --batch-mode --quiet -Dmaven.repo.local="$1/repository" "${@:2}" >&2
}

compile() { # FOLDER [MAVEN-ARGUMENT...]
  link_repository "$1"
  mkdir "$1/package"
  cp -r "${sources[@]}" "$1/package"
  maven "$1" --file "$1/package" -Dmaven.compiler.failOnWarning install
  cp "$1"/package/target/*.jar "$1"
  maven "$1" --file "$here/pom.xml" -DoutputDirectory="$1" "${@:2}" \
    org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies
  javac -J-XX:TieredStopAtLevel=1 -Xlint:all -Werror --release 25 -d "$1" -cp "$1/*" "$here"/*.java
}

describe_inputs() { # [MAVEN-ARGUMENT...]
  printf '%s\n' "$@"
  javac --version
  mvn --batch-mode --version 2>&1
  find "${sources[@]}" "$here"/{build.sh,pom.xml,*.java} -type f -exec sha256sum {} + | sort
}

. tests/conformance/apps/java/toolchain.sh
hash=$(describe_inputs "${@:2}" | sha256sum | cut -c 1-16)
shared=$(realpath -m "${BUILD:-build}")/java/$hash

# Several suites need the same build at once. One compiles it, and each gets a copy to add to.
mkdir -p "$(dirname "$shared")" "$folder"
exec {lock}>"$shared.lock"
flock "$lock"
if [ ! -d "$shared" ]; then
  rm -rf "$shared.partial"
  compile "$shared.partial" "${@:2}"
  mv "$shared.partial" "$shared"
fi
cp -RP "$shared/." "$folder"
link_repository "$folder" # the user's repository may have been removed since the build
