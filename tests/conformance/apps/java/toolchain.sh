# Ends the script unless the JDK and Maven can build the package. Debian 12 has neither version, so nothing is installed.
# shellcheck shell=bash

if ! javac -J-XX:TieredStopAtLevel=1 --release 25 --version >/dev/null 2>&1; then
  echo 'This needs a JDK for Java 25 or later on the PATH, such as the one from https://adoptium.net.' >&2
  exit 1
fi
if ! [[ $(mvn --batch-mode --version 2>&1) =~ Apache\ Maven\ (3\.[1-9][0-9]|[4-9]) ]]; then
  echo 'This needs Maven 3.10 or later on the PATH, from https://maven.apache.org.' >&2
  exit 1
fi
