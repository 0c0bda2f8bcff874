#!/usr/bin/env bash
# Installs under two prefixes and builds a program on what is there, with CMake and with pkg-config. Prints a line per test.
. "$(dirname "$0")/../support/lib.sh"

# This build is configured, linked and installed anew. Its sources were compiled for the other suites already.
export CMAKE_CXX_COMPILER_LAUNCHER="$PWD/tests/packaging/reuse_object.sh;$build"
make_install() { make --no-print-directory install BUILD="$work/build" DESTDIR="$work/root" PREFIX=/usr; }
# The build folder may be gone by then.
make_uninstall() { make --no-print-directory uninstall BUILD="$work/none" DESTDIR="$work/root" PREFIX="$1"; } # PREFIX
uninstall_from_another_prefix() {
  ends_with 0 'no library was removed' make_uninstall /usr/local && tools
}
uninstall_beside_other_files() {
  local others=("$work"/root/usr/{bin/idempotency-mine,share/idempotency/migrations/00099_mine.sql}
    "$work/root$("$pg_config" --sharedir)/extension/other.control")
  touch "${others[@]}"
  make_uninstall /usr &&
    diff <(printf '%s\n' "${others[@]}" | sort) <(find "$work/root" ! -type d | sort) &&
    finds_nothing find "$work/root" -path "$work/root/*idempotency*" -type d -empty &&
    [ -d "$work/root/usr/include" ]
}
nothing_outside() {
  local found
  found=$(find "$("$pg_config" --pkglibdir)" "$("$pg_config" --sharedir)" /usr/bin /usr/include /usr/lib /usr/local /usr/share -name '*idempotency*' -cnewer "$work/begin" || true)
  [ -z "$found" ] || { echo "$found"; return 1; }
}
# Without DESTDIR, as for a folder in somebody's home.
own_prefix() { cmake -S client -B "$work/build" -DCMAKE_INSTALL_PREFIX="$work/own" && cmake --build "$work/build" && cmake --install "$work/build"; }

with_cmake() { # PREFIX
  rm -rf "$work/cmake"
  cmake -S tests/packaging -B "$work/cmake" -DCMAKE_PREFIX_PATH="$1" && cmake --build "$work/cmake" && "$work/cmake/consumer" &&
    grep -qF "idempotency_DIR:PATH=$1/" "$work/cmake/CMakeCache.txt"
}
with_pkg_config() { # PREFIX
  local file
  file=$(find "$1" -name idempotency.pc)
  rm -f "$work/consumer"
  PKG_CONFIG_PATH=$(dirname "$file") make --no-print-directory -C tests/packaging OUT="$work" && "$work/consumer"
}
# Nothing is left for the install, which runs as root.
whole_extension() {
  mkdir "$work/sources"
  tar -c --exclude='*.o' --exclude='*.so' extension client/core client/include sql | tar -x -C "$work/sources"
  grep -q -- '-o pg_idempotency\.so' <<<"$(make --dry-run -C "$work/sources/extension" PG_CONFIG="$pg_config")"
}
extension_files() {
  local file updates version
  version=$(sed -n "s/^default_version = '\(.*\)'/\1/p" sql/extension/pg_idempotency.control)
  updates=$(tests/support/release.sh versions | grep -vxF "$version" | sed "s/.*/pg_idempotency--&--$version.sql/")
  for file in pg_idempotency.so pg_idempotency.control $updates "pg_idempotency--$version.sql"; do
    [ -n "$(find "$work/root" -name "$file")" ] || { echo "$file is missing"; return 1; }
  done
}

# Each adapter as it is installed: its own directory is all that it needs beside its HTTP or metrics library.
adapter_headers() {
  local header
  for header in "$work"/root/usr/include/idempotency/adapters/*.hpp; do
    [ "${header##*/}" != drogon.hpp ] || continue # Debian 12 has no Drogon, and its own suite compiles it
    # shellcheck disable=SC2046
    g++ -std=c++20 -fsyntax-only -I"$work/root/usr/include" $(pkg-config --cflags cpp-httplib libpq prometheus-cpp-core) "$header" || return 1
  done
}
# With -MG, the compiler lists a header that it cannot find, without a folder in front. The macros are the version of Drogon.
missing_headers() {
  find "$work/root/usr/include" -name '*.hpp' -exec g++ -std=c++20 -x c++ -MM -MG -DMAJOR=1 -DMINOR=9 -DPATCH=13 -I"$work/root/usr/include" {} + |
    tr ' ' '\n' | { grep -E '^(idempotency/|core/|detail/|[a-z_]+\.hpp$)' || true; }
}
# The build of make is static, and its objects have the visibility that they would have in a shared library.
wrong_exports() { tests/packaging/symbols.py "$(find "$work/root" -name libidempotency.a)" "$work/root/usr/include/idempotency"; }
# With FetchContent, the folders of the application come first. This one has a file for each name that we use.
headers_beside_namesakes() {
  local file
  for file in $(cd client/include/idempotency && ls ./*.hpp core/*.hpp detail/*.hpp); do
    install -D <(echo '#error "a header of the application"') "$work/application/$file"
  done
  find "$work/root/usr/include" -name '*.hpp' ! -path '*/adapters/*' -printf '#include <%P>\n' |
    g++ -std=c++20 -x c++ -E -I"$work/application" -Iclient/include - >/dev/null
}
tools() {
  local tool=$work/root/usr/bin name
  for name in idempotency-doctor idempotency-fingerprint idempotency-openapi idempotency-verify; do
    "$tool/$name" --help && [ -e "$work/root/usr/share/man/man1/$name.1" ] || return 1
  done
}
# The link is relative, so it finds the migrations of its own prefix, wherever that is.
command_works() { # PREFIX
  [ "$(realpath "$1/bin/pg_idempotency")" = "$(realpath "$1/share/idempotency/migrations/migrate")" ] &&
    ends_with 0 'setup CONNINFO' "$1/bin/pg_idempotency" --help && "$1/bin/pg_idempotency" script >/dev/null
}
command_under_another_prefix() { cmake --install "$work/build" --prefix "$work/moved" && command_works "$work/moved"; }
# Prints the verbs and options of the usage that the page lacks.
missing_in_the_man_page() {
  local word
  for word in $(migrations/migrate --help | sed -nE 's/^(usage:)? *(migrate|pg_idempotency) ([a-z]+) .*/\3/p') $(migrations/migrate --help | grep -oE -e '--[a-z-]+'); do
    grep -qE -e "^\.BI? $word( |$)" "$work/root/usr/share/man/man1/pg_idempotency.1" || echo "$word"
  done
}
alert_rules() { diff -r client/prometheus "$work/root/usr/share/idempotency/prometheus"; }
migrations() {
  local installed=$work/root/usr/share/idempotency
  diff -r migrations "$installed/migrations" && diff -r -x extension -x release.sh sql "$installed/sql" &&
    cmp <("$installed/migrations/migrate" script) <(migrations/migrate script)
}

# PGXN's specification 1.0.0: what it requires, in the forms that it requires.
meta_json() {
  python3 - <<'PYTHON'
import json, os, re
meta = json.load(open("META.json"))
version = re.compile(r"(0|[1-9]\d*)\.(0|[1-9]\d*)\.(0|[1-9]\d*)")
for name in ("name", "version", "abstract", "maintainer", "license", "provides", "meta-spec"):
    assert meta.get(name), f"{name} is missing"
assert re.fullmatch(r"[^\s/\\\x00-\x1f]{2,}", meta["name"]) and version.fullmatch(meta["version"])
assert meta["license"] == "postgresql" and meta["meta-spec"]["version"] == "1.0.0"
for name, extension in meta["provides"].items():
    assert os.path.exists(f"sql/extension/{name}.control") and version.fullmatch(extension["version"])
    assert os.path.exists(extension["file"]) and os.path.exists(extension["docfile"])
PYTHON
}
# The extension has two numbers, everything else a third.
one_version() {
  local control
  control=$(sed -n "s/^default_version = '\(.*\)'/\1.0/p" sql/extension/pg_idempotency.control)
  diff <(printf '%s\n' "$control" "$control" "$control" "$control" "$control" "$control" "$control" "$control" "$control" "$control") <(
    python3 -c 'import json; meta = json.load(open("META.json")); print(meta["version"], meta["provides"]["pg_idempotency"]["version"], sep="\n")'
    sed -n 's/^ *"version": "\(.*\)",/\1/p' package.json client/node/package.json
    sed -n 's/^__version__ = "\(.*\)"/\1/p' client/python/pg_idempotency/__init__.py
    sed -n "s/^ *spec.version = '\(.*\)'/\1/p" client/ruby/pg_idempotency.gemspec
    sed -n 's/^project(idempotency VERSION \([0-9.]*\).*/\1/p' client/CMakeLists.txt
    sed -n 's/^#define IDEMPOTENCY_VERSION "\([0-9.]*\)".*/\1/p' client/include/idempotency/version.hpp
    sed -n 's/^#define IDEMPOTENCY_VERSION_[A-Z]* \([0-9]*\).*/\1/p' client/include/idempotency/version.hpp | paste -s -d .
    sed -n '1s/.*(\(.*\)).*/\1/p' debian/changelog)
}
copyright_is_the_license() {
  diff <(tr -s ' \n' ' ' <LICENSE | sed 's/.*authors Permission/Permission/') <(sed -n '/^License: PostgreSQL$/,$p' debian/copyright |
    sed '/^License\|^Files/d; s/^ \.$//' | tr -s ' \n' ' ' | sed 's/.*Permission/Permission/')
}

touch "$work/begin"
test_that make_builds_the_whole_extension whole_extension
cmake -S client -B "$work/build" -DCMAKE_BUILD_TYPE=None >/dev/null # as make demo leaves it
test_that make_install_honours_destdir make_install
test_that make_install_optimizes_after_a_demo grep -e -O2 "$work/build/CMakeFiles/idempotency.dir/flags.make"
test_that nothing_lands_outside_destdir nothing_outside
test_that cmake_finds_the_package with_cmake "$work/root/usr"
test_that pkg_config_finds_the_library with_pkg_config "$work/root/usr"
test_that no_header_is_missing finds_nothing missing_headers
test_that exactly_the_public_symbols_are_exported finds_nothing wrong_exports
test_that no_header_of_the_application_is_taken_for_ours headers_beside_namesakes
test_that the_license cmp LICENSE "$work/root/usr/share/doc/idempotency/LICENSE"
test_that tools_and_their_man_pages tools
test_that migrations_and_their_script migrations
test_that rules_for_prometheus alert_rules
test_that pg_idempotency_is_migrate command_works "$work/root/usr"
test_that pg_idempotency_is_migrate_under_another_prefix command_under_another_prefix
test_that its_man_page_has_all_verbs_and_options finds_nothing missing_in_the_man_page
test_that the_extension_is_where_the_server_looks extension_files
if all_combinations; then
  test_that every_adapter_compiles adapter_headers
  test_that a_prefix_of_its_own own_prefix
  test_that cmake_finds_the_package_there with_cmake "$work/own"
  test_that pkg_config_finds_the_library_there with_pkg_config "$work/own"
fi
test_that make_uninstall_keeps_the_library_of_another_prefix uninstall_from_another_prefix
test_that make_uninstall_removes_only_what_make_install_added uninstall_beside_other_files
test_that make_uninstall_can_be_repeated make_uninstall /usr
test_that meta_json_is_what_pgxn_requires meta_json
test_that every_part_has_the_version_of_the_extension one_version
test_that the_packages_copyright_is_the_license copyright_is_the_license
