# A throw-away Citus cluster: a coordinator and two workers on loopback. Sourced by run.sh, after lib.sh.
# shellcheck shell=bash disable=SC2154

free_port() { python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])'; }

has_citus() { [ -e "$("$pg_config" --pkglibdir)/citus.so" ]; }

declare -A ports
start_node() { # NAME
  ports[$1]=$(free_port)
  tests/support/cluster.sh start "$work/$1" -c port="${ports[$1]}" -c listen_addresses=127.0.0.1 -c shared_preload_libraries=citus \
    -c citus.node_conninfo=sslmode=disable -c citus.enable_statistics_collection=off -c citus.shard_count=4 \
    -c citus.recover_2pc_interval=1s -c deadlock_timeout=50ms >/dev/null
}
on() { echo "host=127.0.0.1 port=${ports[$1]} user=postgres dbname=$2"; } # NODE DATABASE

# From then on, libpq's variables name the coordinator.
start_citus() {
  local node
  for node in coordinator worker1 worker2; do start_node "$node"; done
  export PGHOST=$work/coordinator PGPORT=${ports[coordinator]} PGUSER=postgres PGDATABASE=postgres
}

# An empty database on all nodes. Citus does not create it on the workers.
new_citus_database() { # NAME
  sql postgres "CREATE DATABASE $1"
  add_citus "$1"
}
add_citus() { # DATABASE: which only the coordinator has
  local node
  for node in worker1 worker2; do sql "$(on "$node" postgres)" "CREATE DATABASE $1"; done
  for node in coordinator worker1 worker2; do sql "$(on "$node" "$1")" 'CREATE EXTENSION citus'; done
  sql "$1" "SELECT citus_set_coordinator_host('127.0.0.1', ${ports[coordinator]})" \
    "SELECT citus_add_node('127.0.0.1', ${ports[worker1]})" "SELECT citus_add_node('127.0.0.1', ${ports[worker2]})" >/dev/null
}

# The commands of the manual.
distribute_keys() { # DATABASE-OR-CONNINFO [OPTION...]
  migrations/migrate up "$@"
  migrations/migrate up "$1" migrations/citus
}
