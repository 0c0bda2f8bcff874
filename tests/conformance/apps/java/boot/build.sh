#!/usr/bin/env bash
# Builds the service on Spring Boot into FOLDER/boot, after ../build.sh.
#
#   build.sh FOLDER
#
# SPRING_BOOT=3.5.16 chooses another version.
set -euo pipefail
folder=$(realpath "${1:?usage: build.sh FOLDER}")
cd "$(dirname "$0")"

export MAVEN_OPTS="-XX:TieredStopAtLevel=1 ${MAVEN_OPTS:-}" # a short run has no use for the optimizing compiler
flock ~/.m2/repository mvn --batch-mode --quiet ${SPRING_BOOT:+"-Dboot.version=$SPRING_BOOT"} \
  -DoutputDirectory="$folder/boot" org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies >&2
cp "$folder"/pg-idempotency-*.jar application.properties "$folder/boot"
javac -J-XX:TieredStopAtLevel=1 -Xlint:all,-classfile,-path -Werror -proc:none --release 25 -d "$folder/boot" -cp "$folder/boot/*" ./*.java
