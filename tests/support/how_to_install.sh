# The message for a machine on which we cannot install what is missing. Sourced by packages.sh.
# shellcheck shell=bash

# What other systems call Debian's packages. A hyphen means that we know no such package. No suite tests these names.
package_names='
apt-get                        dnf                      apk               brew
cmake                          cmake                    cmake             cmake
coreutils                      coreutils                coreutils         coreutils
curl                           curl                     curl              curl
g++                            gcc-c++                  build-base        -
libboost-dev                   boost-devel              boost-dev         boost
libcli11-dev                   cli11-devel              cli11             cli11
libcpp-httplib-dev             cpp-httplib-devel        -                 cpp-httplib
libgmock-dev                   gmock-devel              gtest-dev         googletest
libgtest-dev                   gtest-devel              gtest-dev         googletest
libpq-dev                      libpq-devel              libpq-dev         libpq
libssl-dev                     openssl-devel            openssl-dev       openssl@3
libyaml-cpp-dev                yaml-cpp-devel           yaml-cpp-dev      yaml-cpp
make                           make                     make              make
nlohmann-json3-dev             json-devel               nlohmann-json     nlohmann-json
pkg-config                     pkgconf                  pkgconf           pkgconf
postgresql-VERSION             postgresql-server        postgresql17      postgresql@17
postgresql-client              postgresql               postgresql17      postgresql@17
postgresql-server-dev-VERSION  postgresql-server-devel  postgresql17-dev  postgresql@17
prometheus-cpp-dev             -                        -                 prometheus-cpp
python3                        python3                  python3           python
zlib1g-dev                     zlib-devel               zlib-dev          zlib
'

package_manager() {
  local name
  for name in dnf apk brew; do
    ! command -v "$name" >/dev/null || { echo "$name" && return; }
  done
}

name_for() { # PACKAGE-MANAGER DEBIAN-PACKAGE: prints nothing if we know no name
  if [ "$1" != apt-get ]; then
    awk -v manager="$1" -v package="$2" '
      $1 == "apt-get" { for (i = 1; i <= NF; i++) if ($i == manager) column = i }
      $1 == package && $column != "-" { print $column }' <<<"$package_names"
  elif [ -n "$version" ]; then
    echo "${2/VERSION/$version}"
  else # apt has no lists yet, so the version is unknown
    sed 's/^postgresql-VERSION$/postgresql/; s/dev-VERSION$/dev-all/; s/VERSION/*/' <<<"$2"
  fi
}

print_command() { # PACKAGE-MANAGER MISSING
  local package what name names='' unknown=''
  while read -r package what; do
    name=$(name_for "$1" "$package")
    if [ -z "$name" ]; then
      unknown+="${unknown:+, }$what"
    elif [[ "$names " != *" $name "* ]]; then
      names+=" $name"
    fi
  done <<<"$2"
  if [ -n "$names" ]; then
    echo "With $1:"
    case $1 in
      apk) echo "  sudo apk add$names" ;;
      brew)
        echo "  brew install$names"
        # Homebrew does not put a formula with a version in its name on the PATH.
        name=$(name_for brew postgresql-VERSION)
        [[ $names != *"$name"* ]] || echo "  export PATH=\"\$(brew --prefix $name)/bin:\$PATH\""
        ;;
      *) echo "  sudo $1 install$names" ;;
    esac
  fi
  [ -z "$unknown" ] || echo "We know no package of $1 for $unknown."
}

how_to_install() { # MISSING REASON [PACKAGE-MANAGER]
  echo 'This machine lacks:'
  sed 's/^[^ ]* /  /' <<<"$1"
  echo "$2"
  [ -z "${3:-}" ] || print_command "$3" "$1"
  echo 'All that make demo and make test need is also in conda-forge, and installs without root:'
  echo '  micromamba env create -y -f environment.yml && micromamba activate pg_idempotency'
  [[ $1 != *postgresql-* ]] || echo 'If PostgreSQL is installed but not on your PATH, add PG_CONFIG=/path/to/pg_config to the command.'
}
