#!/usr/bin/env bash
# A fresh Debian chroot to test in. Takes root; the mirror is mmdebstrap's own choice, npm's registry and the certificates are those of this machine.
#
#   chroot.sh make FOLDER RELEASE PACKAGE,... [OPTION ...]   makes one in FOLDER with these packages; the options are mmdebstrap's
#   chroot.sh add FOLDER TOOLCHAIN...                        installs toolchains in it, by toolchains.sh
#   chroot.sh run FOLDER COMMAND                             runs a line of bash in it as root; what it starts ends with it
set -euo pipefail

usage() { sed -n '4,6s/^#   /usage: /p' "$0" >&2; exit 2; }
[ $# -ge 3 ] || usage
verb=$1 folder=$2
shift 2

make_chroot() { # RELEASE PACKAGES OPTION...
  "$(dirname "$0")/packages.sh" mmdebstrap
  # shellcheck disable=SC2016
  local no_cluster='mkdir -p "$1/etc/postgresql-common" && echo "create_main_cluster = false" >"$1/etc/postgresql-common/createcluster.conf"'
  # A release that is being prepared is listed with dates that have passed.
  mmdebstrap --variant=minbase --dpkgopt=force-unsafe-io --include="ca-certificates,$2" --aptopt='APT::Install-Recommends "false"' \
    --aptopt='Acquire::Check-Valid-Until "false"' --setup-hook="$no_cluster" "${@:3}" "$1" "$folder" </dev/null
  echo '127.0.0.1 localhost' >"$folder/etc/hosts"
  local file
  for file in /etc/npmrc /root/.npmrc /etc/ssl/certs/ca-certificates.crt; do
    [ ! -e "$file" ] || cp "$file" "$folder$file"
  done
}

add_toolchains() { # TOOLCHAIN...
  local micromamba
  micromamba=$(command -v micromamba) || { echo 'the toolchains come from conda-forge; install micromamba' >&2 && exit 1; }
  install "$micromamba" "$(dirname "$0")/toolchains.sh" "$folder/usr/local/sbin"
  run "SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt toolchains.sh $*"
}

# In namespaces of its own, so that the outside sees no mount.
run() { # COMMAND
  # shellcheck disable=SC2016
  unshare --mount --pid --ipc --fork --kill-child bash -c '
    mount -t proc proc "$1/proc" && mount -t tmpfs -o mode=1777 tmpfs "$1/dev/shm" &&
    mount -t devpts -o newinstance,ptmxmode=666 devpts "$1/dev/pts" &&
    exec chroot "$1" env -i HOME=/root LANG=C.UTF-8 DEBIAN_FRONTEND=noninteractive \
      PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin bash -c "$2"' inside "$folder" "$1" </dev/null
}

case $verb in
  make) [ $# -ge 2 ] || usage; make_chroot "$@" ;;
  add) add_toolchains "$@" ;;
  run) [ $# = 1 ] || usage; run "$1" ;;
  *) usage ;;
esac
