#!/usr/bin/env bash
# Builds the consumer of one language.
#
#   build.sh cpp|go|java FOLDER
set -euo pipefail
folder=$(realpath "$2")
cd "$(dirname "$0")/../../.."

case $1 in
  cpp)
    # As one unit, the files read the standard headers only once. The linker drops what messages do not need.
    printf '#include "%s"\n' client/core/{hex,key,key_parameters,sha256,uuid}.cpp \
      client/src/{store/installation,libpq/message}.cpp tests/docs/messages/consumer.cpp >"$folder/all.cpp"
    # shellcheck disable=SC2046
    g++ -std=c++23 -O0 -Wall -Wextra -fsanitize=address,undefined -fno-sanitize-recover=all \
      -I. -Iclient -Iclient/include -Iclient/src "$folder/all.cpp" -o "$folder/$1" \
      -ffunction-sections -Wl,--gc-sections \
      $(pkg-config --cflags --libs libpq libcrypto)
    ;;
  go)
    . tests/conformance/apps/go/toolchain.sh
    go -C tests/conformance/apps/go build -race -o "$folder/go" ./messages
    ;;
  java) # with the driver alone, because a consumer has no servlet API
    . tests/conformance/apps/java/toolchain.sh
    mkdir -p ~/.m2/repository
    flock ~/.m2/repository mvn --batch-mode --quiet \
      org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy \
      -Dartifact=org.postgresql:postgresql:42.7.15 -DoutputDirectory="$folder"
    javac -Xlint:all -Werror --release 25 -d "$folder" -sourcepath client/java/src/main/java \
      client/java/tests/MessageConsumer.java
    ;;
esac
