#!/usr/bin/env bash
# Runs the steps of one stage of the Dockerfile, as root in a chroot that stands for PostgreSQL's own image, and uses the result.
#   image.sh extension          first, because both targets build on this stage
#   image.sh default
#   image.sh production FILE    FILE has the manual's commands for the container
set -euo pipefail
cd "$(dirname "$0")/../.."

if [ "$1" = extension ]; then
  apt-get -q update && apt-get -q -y install postgresql
  mkdir /docker-entrypoint-initdb.d
fi
PG_MAJOR=$(ls /usr/lib/postgresql)
export PG_MAJOR PGDATA=/var/lib/postgresql/data POSTGRES_USER=postgres POSTGRES_DB=shop
PATH=$PATH:/usr/lib/postgresql/$PG_MAJOR/bin

build() { # STAGE
  local step
  awk -v wanted="$1" '
    /^FROM / { stage = NF == 4 ? $4 : "default"; next }
    stage == wanted && !/^(#|ARG |$)/ { if (sub(/\\$/, "")) printf "%s", $0; else print }' Dockerfile |
    while read -r step; do
      case $step in
        'COPY . /tmp/source') mkdir /tmp/source && sed -n 's/^!//p' .dockerignore | sh -c 'cp -r --parents $(cat) /tmp/source' ;;
        'RUN '*) sh -c "${step#RUN }" </dev/null ;;
        *) echo "unknown step: $step" && false ;;
      esac || exit 1
    done
}
as_postgres() { (cd / && runuser -u postgres -- "$@"); }
is() { diff <(echo "$1") <(as_postgres psql -XAt "$2" -c "$3"); } # EXPECTED DATABASE QUERY
# What the image's entry point does. Its server trusts local logins too.
first_start() {
  local script
  as_postgres initdb --auth=trust
  as_postgres pg_ctl start --log="$PGDATA/log" --options='-c listen_addresses=localhost'
  as_postgres createdb shop
  for script in /docker-entrypoint-initdb.d/*; do [ ! -e "$script" ] || as_postgres "$script"; done
}

try_default() {
  first_start | tee /tmp/first_start
  is '' shop 'SHOW shared_preload_libraries'
  as_postgres psql shop -c "INSERT INTO principals VALUES (idempotency_key('user', '42'))" \
    -c "SELECT idempotency_save_final(idempotency_key('user', '42'), idempotency_key('order-8'), 'order', sha256(''), 404)"
  as_postgres pg_dump shop >/tmp/shop.sql
  as_postgres sh -c "$(grep dropdb /tmp/first_start)"
  as_postgres psql --set ON_ERROR_STOP=1 shop </tmp/shop.sql
  is 1 shop 'SELECT count(*) FROM idempotency_keys'
}

try_production() { # FILE
  local command
  grep -q '^docker build --target production ' "$1"
  first_start
  is plpgsql shop 'SELECT extname FROM pg_extension'
  is plpgsql postgres 'SELECT extname FROM pg_extension'
  sed -n 's/^docker exec .*-u postgres shop-db //p' "$1" | while read -r command; do
    as_postgres setsid --wait sh -c "$command" <<<$'change-me\nchange-me' # without a terminal, createuser reads these
  done
  is shop_cleaner postgres "SELECT DISTINCT username FROM cron.job_run_details WHERE status = 'succeeded'"
  as_postgres idempotency-doctor --conninfo shop
}

build "$1"
[ "$1" = extension ] || "try_$1" "${@:2}"
