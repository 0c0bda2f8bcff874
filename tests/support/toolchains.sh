#!/usr/bin/env bash
# Gives a throw-away Debian, such as a chroot or a container, the toolchains that are newer than its packages.
# They come from conda-forge, and take the first place on the PATH. It needs root and micromamba.
# Usage: toolchains.sh cmake|gcc|go|java|node|python...
set -euo pipefail

install_from_conda() { # PACKAGE...
  micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "$@"
}
link_programs() { ln --symbolic --force --target-directory=/usr/local/bin "${@/#/$prefix/bin/}"; } # NAME...

# This compiler is made for the libraries of conda-forge. The options turn it to those of Debian.
install_gcc() {
  local machine name
  machine=$(uname -m)
  apt-get -qq update
  apt-get -qq install --no-install-recommends binutils libc6-dev >/dev/null
  install_from_conda "gxx_impl_linux-${machine#x86_}=16"
  for name in cc gcc c++ g++; do
    install /dev/stdin "/usr/local/bin/$name" <<SH
#!/bin/sh
exec $prefix/bin/$machine-conda-linux-gnu-$name --sysroot=/ -idirafter /usr/include/$machine-linux-gnu \\
  -B/usr/lib/$machine-linux-gnu -Wl,-rpath-link,/usr/lib/$machine-linux-gnu "\$@"
SH
  done
  # The test programs need its libstdc++, which is newer than Debian's. The extension and the tools must not, and
  # tests/packaging/runtime_test.py checks that.
  echo "$prefix/lib" >/etc/ld.so.conf.d/00-gcc.conf
  ldconfig
}

[ $# != 0 ] || { sed -n 's/^# Usage/usage/p' "$0" >&2 && exit 2; }
for toolchain; do
  prefix=/usr/local/lib/toolchains/$toolchain
  case $toolchain in
    cmake)
      install_from_conda 'cmake>=4.4'
      link_programs cmake ctest
      ;;
    gcc) install_gcc ;;
    go)
      install_from_conda 'go-nocgo>=1.27'
      link_programs go gofmt
      ;;
    java)
      install_from_conda openjdk=25 'maven>=3.10'
      link_programs jar java javac mvn
      ;;
    node)
      install_from_conda nodejs=26
      link_programs node npm npx
      ;;
    python)
      install_from_conda python=3.15
      link_programs python3 python3.15
      ;;
    *) echo "there is no toolchain $toolchain" >&2 && exit 2 ;;
  esac
done
