#!/usr/bin/env bash
# Installs each part outside of the checkout, from a git URL and from its package, and sends a request twice: the second one gets the first response. The
# tables and functions come from the SQL in the package, as on a managed server. Prints a line per way.
# Called by tests/run.sh.
. "$(dirname "$0")/../support/lib.sh"

start_server
git clone --quiet --bare . "$work/project.git"
url=git+file://$work/project.git
port=$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')

database_from() { # FOLDER: makes the database shop from the one schema.sql below it
  local schema
  schema=$(find -L "$1" -name schema.sql)
  [ "$(wc -l <<<"$schema")" = 1 ] && psql --no-psqlrc --quiet --command 'DROP DATABASE IF EXISTS shop WITH (FORCE)' --command 'CREATE DATABASE shop' &&
    psql --no-psqlrc --quiet --dbname shop --file "$schema" &&
    sql shop 'CREATE TABLE orders (sku text NOT NULL, quantity integer NOT NULL)' "INSERT INTO principals VALUES ('01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa')"
}
replays() { # COMMAND...: a service on $port
  local request=(-i --silent -H 'Authorization: Bearer secret' -H 'Idempotency-Key: 01890a5d-ac96-7b7c-8f89-37c3d0a6c001' --json '{"sku":"A-1","quantity":2}')
  "$@" &
  until curl --silent --output /dev/null "http://127.0.0.1:$port"; do kill -0 $! || return 1; done
  curl "${request[@]}" "http://127.0.0.1:$port/orders" && curl "${request[@]}" "http://127.0.0.1:$port/orders" | tee "$work/retry"
  stop_service $! # the next service takes its port
  grep -qi '^Idempotent-Replay: true' "$work/retry" && is 1 shop 'SELECT count(*) FROM orders'
}
node_service() { # PACKAGE
  rm -rf "$work/node" && mkdir "$work/node" && sed "s/8080/$port/" client/examples/hello.mjs >"$work/node/hello.mjs" &&
    npm install --silent --no-audit --no-fund --prefix "$work/node" pg express "$1" && database_from "$work/node/node_modules/pg-idempotency" &&
    replays node "$work/node/hello.mjs"
}
python_service() { # PACKAGE
  rm -rf "$work/python" && sed "s/8080/$port/" client/examples/hello.py >"$work/hello.py" &&
    /usr/bin/python3 -m pip install --quiet --no-deps --no-build-isolation --target "$work/python" "$1" && database_from "$work/python" &&
    PYTHONPATH=$work/python replays /usr/bin/python3 "$work/hello.py"
}
awk '/^```/ { shown = 0 } /^# A service/ { shown = 1 } shown' client/ruby/README.md >"$work/config.ru"
bundled_service() {
  local -x BUNDLE_GEMFILE=$work/Gemfile GEM_HOME=$work/bundled
  tests/support/packages.sh ruby-bundler
  printf '%s\n' "gem 'pg_idempotency', git: 'file://$work/project.git', glob: 'client/ruby/*.gemspec'" \
    "%w[activerecord pg puma railties].each { |name| gem name }" >"$BUNDLE_GEMFILE"
  bundle install && database_from "$(bundle info --path pg_idempotency)" && replays bundle exec puma --bind "tcp://127.0.0.1:$port" "$work/config.ru"
}
ruby_service() { # GEM
  gem install --local --ignore-dependencies --install-dir "$work/gems" "$1" && database_from "$work/gems" &&
    RUBYLIB=$(echo "$work"/gems/gems/*/lib) replays puma --bind "tcp://127.0.0.1:$port" "$work/config.ru"
}
# The whole CMakeLists.txt of a service.
cpp_service() {
  mkdir "$work/cpp" && sed "s/8080/$port/" client/examples/hello.cpp >"$work/cpp/hello.cpp" && cat >"$work/cpp/CMakeLists.txt" <<CMAKE
cmake_minimum_required(VERSION 3.25)
project(hello LANGUAGES CXX)
include(FetchContent)
FetchContent_Declare(idempotency GIT_REPOSITORY file://$work/project.git GIT_TAG HEAD SOURCE_SUBDIR client)
FetchContent_MakeAvailable(idempotency)
find_package(PkgConfig REQUIRED)
pkg_check_modules(httplib REQUIRED IMPORTED_TARGET cpp-httplib)
add_executable(hello hello.cpp)
target_link_libraries(hello PRIVATE idempotency::idempotency PkgConfig::httplib)
CMAKE
  cmake -S "$work/cpp" -B "$work/cpp/build" -DCMAKE_UNITY_BUILD=ON -DCMAKE_DISABLE_FIND_PACKAGE_CLI11=ON && cmake --build "$work/cpp/build" --parallel 2 && database_from client/node &&
    replays "$work/cpp/build/hello"
}

test_that 'Node: npm install with the URL' node_service "$url"
test_that 'Node: the package' node_service "$work/$(npm pack --silent --pack-destination "$work" ./client/node)"
test_that 'Python: pip install with the URL' python_service "$url#subdirectory=client/python"
git clone --quiet . "$work/source" # pip builds in the folder
test_that 'Python: the wheel is built' /usr/bin/python3 -m pip wheel --quiet --no-deps --no-build-isolation --wheel-dir "$work" "$work/source/client/python"
test_that 'Python: the wheel' python_service "$(find "$work" -maxdepth 1 -name '*.whl')"
test_that 'C++: FetchContent' cpp_service
test_that 'Ruby: the gem is built' env --chdir=client/ruby gem build pg_idempotency.gemspec --output "$work/built.gem"
test_that 'Ruby: the gem' ruby_service "$work/built.gem"
test_that 'Ruby: a Gemfile with the URL' bundled_service
