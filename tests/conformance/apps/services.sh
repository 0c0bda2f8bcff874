# How to start the conformance service of each framework. A script sources this file after lib.sh.
# shellcheck shell=bash

# A sibling reaches the database through the same code as Express or Tomcat, whose services run all rules.
# Flask is none, because no other service has SQLAlchemy on psycopg.
is_sibling() { [[ $1 =~ ^(fastify|hono|hono_middleware|koa|nest|java_jetty)$ ]]; } # NAME

# Sets the array $service to the command. The service connects as libpq's variables say.
choose_service() { # NAME [POOL-SIZE-OF-RAILS-OR-SPRING]
  local gunicorn=(PYTHONPATH="$python_apps" "${GUNICORN:-gunicorn}" --no-control-socket --bind 127.0.0.1:0) framework=${1%_*}
  local java=(java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC) # these start faster
  service=(env SERVICE="$1")
  case $1 in
    django | django_atomic | flask) service+=("${gunicorn[@]}" --threads 64 "protocol_$framework:app") ;;
    fastapi) service+=("${gunicorn[@]}" --worker-class uvicorn.workers.UvicornWorker protocol_fastapi:app) ;;
    rails)
      service+=(RUBYLIB=client/ruby/lib DATABASE_URL="postgresql:///?pool=${2:-4}&checkout_timeout=60${POOLER:+&prepared_statements=false}")
      service+=(puma --bind tcp://127.0.0.1:0 --threads 64 "$apps/rails/protocol_rails.ru")
      ;;
    express | express_4 | fastify | koa | hono | hono_middleware | nest | next)
      [ -e "$work/apps" ] || install_node_services >/dev/null
      [ "$1" != nest ] || "$work/node_modules/.bin/tsc" --project "$work/apps"
      service+=(NEXT_TELEMETRY_DISABLED=1 node)
      [ -z "${MONITORING:-}" ] || service+=(--import "$work/apps/common/monitoring.mjs")
      service+=("$work"/apps/*/"protocol_$framework".*js)
      ;;
    go | go_pq | go_atomic | go_atomic_pq | go_atomic_pgxpool)
      local driver=pgx options=sslmode=disable
      [ -e "$work/go" ] || "$apps/go/build.sh" "$work/go" >&2
      # Both drivers prepare a statement in a round trip of its own, unless they are told not to.
      case $1:${POOLER:-} in
        *_pq:?*) options+=' binary_parameters=yes' ;;
        *:?*) options+=' default_query_exec_mode=simple_protocol' ;;
      esac
      [[ $1 != *_pq ]] || driver=postgres
      service+=("$work/go/service" "$driver" "$options")
      ;;
    java | java_jetty)
      local container=tomcat
      [ "$1" = java ] || container=jetty
      [ -e "$work/java" ] || "$apps/java/build.sh" "$work/java" >&2
      service+=("${java[@]}" -cp "$work/java:$work/java/*" ProtocolService "$container" "$work/java")
      ;;
    spring_atomic)
      [ -e "$work/java" ] || "$apps/java/build.sh" "$work/java" >&2
      [ -e "$work/java/boot" ] || "$apps/java/boot/build.sh" "$work/java" >&2
      service+=(POOL_SIZE="${2:-4}" "${java[@]}")
      service+=(-cp "$work/java/boot:$work/java/boot/*" atomic.AtomicService)
      ;;
    *) echo "there is no service $1" >&2 && exit 2 ;;
  esac
}
