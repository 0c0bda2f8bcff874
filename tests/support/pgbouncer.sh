#!/usr/bin/env bash
# A throw-away PgBouncer in transaction mode, in front of a throw-away cluster. Needs the package pgbouncer.
# Called by tests/conformance/run.sh.
#
#   pgbouncer.sh start DIR CONNINFO [ROLE]   makes DIR, starts it, prints the connection string that goes through it
#   pgbouncer.sh stop DIR                    stops it and removes DIR
set -euo pipefail

usage() { sed -n '5,6s/^#   /usage: /p' "$0" >&2; exit 2; }
[ $# -ge 2 ] || usage
verb=$1 dir=$2

case $verb in
  start)
    host=$(sed -n 's/.*host=\([^ ]*\).*/\1/p' <<<"${3:?}")
    mkdir "$dir"
    cat >"$dir/ini" <<INI
[databases]
* = host=$host port=5432 user=${4:-postgres}
[pgbouncer]
listen_addr =
listen_port = 6432
unix_socket_dir = $dir
auth_type = any
pool_mode = transaction
server_round_robin = 1
default_pool_size = 40
max_client_conn = 1000
ignore_startup_parameters = extra_float_digits
logfile = $dir/log
pidfile = $dir/pid
INI
    # It refuses to run as root.
    as_user=()
    if [ "$(id -u)" = 0 ]; then
      user=$(id -un postgres 2>/dev/null || echo nobody)
      chown -R "$user" "$dir"
      as_user=(setpriv --reuid="$user" --regid="$(id -g "$user")" --clear-groups --inh-caps=-all)
    fi
    PATH=$PATH:/usr/sbin "${as_user[@]}" env pgbouncer --daemon --quiet "$dir/ini" </dev/null >/dev/null 2>&1 || { cat "$dir/log" >&2; exit 1; }
    # It goes into the background first, and writes this file once it accepts connections.
    timeout 60 bash -c 'until [ -s "$0" ]; do sleep 0.05; done' "$dir/pid" || { cat "$dir/log" >&2; exit 1; }
    printf 'host=%s port=6432 user=%s\n' "$dir" "${4:-postgres}"
    ;;
  stop)
    kill "$(cat "$dir/pid")"
    # Its last act is to remove this file. To wait for the process itself would take an init that buries it, which a container may lack.
    for _ in $(seq 200); do
      [ -e "$dir/pid" ] || break
      sleep 0.05
    done
    rm -rf "$dir"
    ;;
  *) usage ;;
esac
