#!/usr/bin/env bash
# Runs the steps of the Dockerfile, as root in a chroot that stands for PostgreSQL's own image, and uses the result.
#   image.sh COMMANDS INIT-SCRIPT    two files with the manual's examples for the container
set -euo pipefail
cd "$(dirname "$0")/../.."

apt-get -q update && apt-get -q -y install postgresql
PG_MAJOR=$(ls /usr/lib/postgresql)
export PG_MAJOR PGDATA=/var/lib/postgresql/data POSTGRES_USER=postgres POSTGRES_DB=shop
PATH=$PATH:/usr/lib/postgresql/$PG_MAJOR/bin

# The GCC 16 of toolchains.sh stands for that of the mounted image, which has no cc. Only this step finds the compiler,
# and no program finds its libstdc++.
run_with_mounted_gcc() { # COMMAND
  mkdir -p /mnt/gcc/bin && mv /usr/local/bin/{c++,g++,gcc} /mnt/gcc/bin &&
    rm /usr/local/bin/cc /etc/ld.so.conf.d/00-gcc.conf && ldconfig &&
    sh -c "$1" </dev/null && rm -r /mnt/gcc /usr/local/lib/toolchains/gcc
}
build() {
  local step
  [ "$(grep '^FROM ' Dockerfile | cut -d ' ' -f 3-)" = 'AS production' ]
  awk '!/^(#|ARG |FROM |$)/ { if (sub(/\\$/, "")) printf "%s", $0; else print }' Dockerfile |
    while read -r step; do
      case $step in
        'COPY . /tmp/source') mkdir /tmp/source && sed -n 's/^!//p' .dockerignore | sh -c 'cp -r --parents $(cat) /tmp/source' ;;
        'RUN --mount=from=gcc:16-trixie,source=/usr/local,target=/mnt/gcc '*) run_with_mounted_gcc "${step#RUN * }" ;;
        'RUN '*) sh -c "${step#RUN }" </dev/null ;;
        *) echo "unknown step: $step" && false ;;
      esac || exit 1
    done
}
as_postgres() { (cd / && runuser -u postgres -- "$@"); }
is() { diff <(echo "$1") <(as_postgres psql -XAt "$2" -c "$3"); } # EXPECTED DATABASE QUERY
# What the image's entry point does with a new volume. It trusts local logins, and has no TCP during the init scripts.
first_start() { # [INIT-SCRIPT]
  rm -rf "$PGDATA"
  as_postgres initdb --auth=trust --auth-host=scram-sha-256
  as_postgres pg_ctl start --log="$PGDATA/log" --options="-c listen_addresses=''"
  as_postgres createdb shop
  as_postgres sh -ec "${1:-}"
  as_postgres pg_ctl restart --log="$PGDATA/log" --options='-c listen_addresses=localhost'
}
has_working_job() {
  is shop_cleaner postgres "SELECT DISTINCT username FROM cron.job_run_details WHERE status = 'succeeded'"
  as_postgres sh -c '[ ! -e ~/.pgpass ]' # a new container would lose that file
  as_postgres idempotency-doctor --conninfo shop
  as_postgres pg_ctl stop
}

build
first_start
is plpgsql shop 'SELECT extname FROM pg_extension'
is plpgsql postgres 'SELECT extname FROM pg_extension'
sed -n 's/^docker exec .*-u postgres shop-db //p' "$1" | while read -r command; do
  as_postgres setsid --wait sh -c "$command" <<<$'change-me\nchange-me' # without a terminal, createuser reads these
done
has_working_job
first_start "createuser shop_app; $(cat "$2")"
has_working_job
