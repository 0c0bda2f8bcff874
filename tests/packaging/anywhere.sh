#!/usr/bin/env bash
# Installs each part outside of the checkout, from a git URL and from its package, and sends a request twice: the second one gets the first response.
# The packages follow the first screen of their README with that source, so their own commands install the functions and tables. Prints a line per way.
. "$(dirname "$0")/../support/lib.sh"
install_python_packages

. tests/docs/first_screen.sh
rm -r "$checkout" # a page that still names it fails
git clone --quiet --bare . "$work/project.git"
url=git+file://$work/project.git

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
  await_port "$port" $! || return 1
  curl "${request[@]}" "http://127.0.0.1:$port/orders" && curl "${request[@]}" "http://127.0.0.1:$port/orders" | tee "$work/retry"
  stop_service $! # the next service takes its port
  grep -qi '^Idempotent-Replay: true' "$work/retry" && is 1 shop 'SELECT count(*) FROM orders'
}
node_service() { # NAME PACKAGE
  open_terminal "$1" && follow node "s|--install-links ||; s|~/pg_idempotency/client/node|$2|" && has_one_order shop
}
python_service() { # NAME PACKAGE
  open_terminal "$1" && follow python "s|~/pg_idempotency/client/python|'$2'|" && has_one_order shop
}
rails_service() { # NAME SOURCE-IN-THE-GEMFILE [GEM]
  open_terminal "$1" && new_rails_application && { [ $# = 2 ] || typed "gem install --local --ignore-dependencies $3"; } &&
    follow ruby "s|path: '~/pg_idempotency/client/ruby'|$2|" && has_one_order shop_development
}
cpp_service() {
  mkdir "$work/cpp" && git clone --quiet . "$work/cpp/pg_idempotency" &&
    tests/support/excerpt.py client/CMakeLists.txt '# CMakeLists.txt' >"$work/cpp/CMakeLists.txt" &&
    sed "s/8080/$port/" client/examples/hello.cpp >"$work/cpp/hello.cpp" || return 1
  HOME=$work/cpp cmake -S "$work/cpp" -B "$work/cpp/build" -DCMAKE_UNITY_BUILD=ON -DCMAKE_DISABLE_FIND_PACKAGE_CLI11=ON &&
    cmake --build "$work/cpp/build" --parallel 2 && database_from client/node &&
    replays "$work/cpp/build/hello"
}

test_that 'Node: npm install with the URL' node_service node_url "$url"
test_that 'Node: the package' node_service node_package "$work/$(npm pack --silent --pack-destination "$work" ./client/node)"
test_that 'Python: pip install with the URL' python_service python_url "$url$(example python-git-suffix)"
git clone --quiet . "$work/source" # pip builds in the folder
test_that 'Python: the wheel is built' python3 -m pip wheel --quiet --no-deps --no-build-isolation --wheel-dir "$work" "$work/source/client/python"
test_that 'Python: the wheel' python_service python_wheel "$(find "$work" -maxdepth 1 -name '*.whl')"
test_that 'Ruby: the gem is built' env --chdir=client/ruby gem build pg_idempotency.gemspec --output "$work/built.gem"
test_that 'Ruby: the gem' rails_service ruby_gem "'>= 1'" "$work/built.gem"
test_that 'Ruby: a Gemfile with the URL' rails_service ruby_url "git: '${url#git+}', $(example ruby-git-glob)"
end_service
test_that 'C++: FetchContent' cpp_service

# The server of this test gets the files in place of the system, and nothing may call CMake.
only_the_extension() {
  git clone --quiet . "$work/pgxs" && mkdir "$work/no_cmake" && ln -s /bin/false "$work/no_cmake/cmake" &&
    find "$cluster/root" -name 'pg_idempotency*' -delete &&
    example install-extension-alone | sed '/apt-get/d; s/^sudo //' | env --chdir="$work/pgxs" PATH="$work/no_cmake:$PATH" DESTDIR="$cluster/root" bash -e &&
    new_database pgxs && sql pgxs 'CREATE EXTENSION pg_idempotency' 'SELECT idempotency_install()'
}
test_that 'the extension: PGXS alone' only_the_extension
