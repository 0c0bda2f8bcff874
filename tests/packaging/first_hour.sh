#!/usr/bin/env bash
# Two newcomers, each with a fresh Debian, type the manual word by word as ordinary users. The first follows
# docs/cpp.md and docs/operating.md to a restored dump and its removal. The second follows README.md, and the first
# screens for Node and Python. Prints each command with its time. A third machine runs the steps of the Dockerfile.
# Usage, as root: first_hour.sh [RELEASE]
. "$(dirname "$0")/../support/lib.sh"

[ "$(id -u)" = 0 ] || {
  echo 'this suite makes a chroot, which takes root; run: sudo make check-first_hour' >&2
  exit 2
}
# shellcheck disable=SC1091
release=${1:-$(. /etc/os-release && echo "$VERSION_CODENAME")}
machine=$work/m
test_that "a fresh machine with $release" tests/support/chroot.sh make "$machine" "$release" git,make,sudo
[ "$failed" = 0 ] || exit
home=$machine/home/dev
chroot "$machine" useradd --create-home --shell /bin/bash dev
echo 'dev ALL=(ALL) NOPASSWD: ALL' >"$machine/etc/sudoers.d/dev"
git clone --quiet . "$home/pg_idempotency"
[ ! -e /root/.npmrc ] || cp /root/.npmrc "$home/.npmrc"

# The commands of these examples, except for make test, which tests this project. An indented line continues a command.
# In an example that begins with a prompt, the other lines are output.
commands_of() { # LABEL...
  local label
  for label in "$@"; do
    tests/support/manual.py example "$label" | awk '
      function flush() { if (command != "" && command != "make test") printf "%s%c", command, 0; command = "" }
      NR == 1 { has_prompts = /^\$ / }
      /^ / { command = command "\n" $0; next }
      { flush() }
      !has_prompts { sub(/ +#.*/, ""); command = $0 }
      has_prompts && sub(/^\$ /, "") { command = $0 }
      END { flush() }'
  done
}
psql_with() { # OPTIONS LABEL...
  local label
  echo "psql --no-psqlrc --set ON_ERROR_STOP=1 $1 <<'SQL'"
  for label in "${@:2}"; do tests/support/manual.py example "$label"; done
  typed SQL
}
typed() { printf '%s\0' "$@"; }                                                             # COMMAND...
save() { typed "cat >$2 <<'FILE'"$'\n'"$(tests/support/manual.py example "$1")"$'\nFILE'; } # LABEL FILE
{
  commands_of install-from-source install-server setup-database setup-examples
  typed load_pg_cron add_neighbours
  commands_of setup-command start-folder
  save start-source main.cpp
  save start-cmake CMakeLists.txt
  commands_of start-compile start-requests
  typed replays
  typed expire_keys has_cleaned_up replays neighbours_work
  commands_of start-stop production-dump
  typed 'dropdb --force shop'
  commands_of production-restore setup-command start-requests
  typed replays 'has_orders 2' # the second order came after the cleanup
  commands_of production-doctor start-stop production-remove
  typed is_removed
} >"$home/tutorial"
{
  commands_of readme-demo
  # On a new machine, the database, its login and pg_cron come before the last command.
  commands_of readme-install | head --zero-terminated --lines=-1
  commands_of install-server setup-database setup-examples
  typed load_pg_cron
  commands_of readme-install | tail --zero-terminated --lines=1
  typed job_has_run
  psql_with shop readme-sql

  typed 'dropdb --force shop' 'export NODE_EXTRA_CA_CERTS=/etc/ssl/certs/ca-certificates.crt' \
    'mkdir ~/express && cd ~/express && cp ~/pg_idempotency/client/examples/hello.mjs .'
  commands_of node-install node-requests
  typed replays 'kill $!; wait'

  typed 'dropdb --force shop' 'export PIP_CERT=/etc/ssl/certs/ca-certificates.crt' \
    'mkdir ~/flask && cd ~/flask && cp ~/pg_idempotency/client/examples/hello.py .'
  commands_of python-install python-requests
  typed replays 'kill $!; wait'
  typed "pip install django 'psycopg[binary]'" 'cp ~/pg_idempotency/tests/packaging/django_project.py .' \
    'python django_project.py runserver --noreload 8080 &' replays
} >"$home/readme"
cat >"$home/type" <<'SHELL'
cd ~/pg_idempotency
listens() { until curl --silent --output /dev/null http://127.0.0.1:8080; do kill -0 $! && sleep 0.1 || return 1; done; }
replays() { # the second request gets the first response
  local order=("${request[@]}" --json '{"sku":"A-1","quantity":2}' http://127.0.0.1:8080/orders)
  curl "${order[@]}"
  curl "${order[@]}" | grep -i '^Idempotent-Replay: true'
}
job_has_run() { psql postgres -Atc "SELECT status FROM cron.job_run_details WHERE database = 'shop'" | grep -x succeeded; }
expire_keys() { # and wait for the job's next run
  psql shop -c "UPDATE idempotency.idempotency_keys SET expires_at = 'yesterday'" && sleep 310
}
is_removed() { [ "$(psql shop -Atc "SELECT to_regnamespace('idempotency'), to_regrole('shop_cleaner')")" = '|' ]; }
has_cleaned_up() { [ "$(psql shop -Atc 'SELECT count(*) FROM idempotency.idempotency_keys')" = 0 ]; }
has_orders() { [ "$(psql shop -Atc 'SELECT count(*) FROM orders')" = "$1" ]; }
load_pg_cron() { # with the commands that setup prints
  sudo -u postgres pg_idempotency setup shop --service shop_app >~/said 2>&1
  [ $? = 3 ] && eval "$(sed -n 's/^  sudo /sudo /p' ~/said)"
}
add_neighbours() { # another application with a job of its own, and a reporting login
  psql postgres --set ON_ERROR_STOP=1 <<'SQL' &&
CREATE ROLE wiki LOGIN PASSWORD 'wiki';
CREATE ROLE reporter LOGIN PASSWORD 'reporter' IN ROLE pg_read_all_data;
CREATE DATABASE wiki OWNER wiki;
CREATE EXTENSION pg_cron;
SELECT cron.schedule_in_database('wiki', '* * * * *', 'BEGIN; SELECT; COMMIT', 'wiki', 'wiki');
SQL
    sudo -u postgres sh -c 'umask 077; echo localhost:*:wiki:wiki:wiki >~/.pgpass'
}
neighbours_work() {
  PGPASSWORD=reporter psql -h localhost -U reporter wiki -c 'SELECT' &&
    psql postgres -Atc "SELECT count(*) > 3 AND bool_and(status <> 'failed') FROM cron.job_run_details WHERE database = 'wiki'" | grep -x t
}
createuser() { ~/pg_idempotency/tests/support/stock/createuser "$@"; } # types the password
while IFS= read -r -d '' line <&3; do
  began=$SECONDS
  { eval "$line" && { [[ $line != *' &' ]] || listens; }; } >~/log 2>&1 </dev/null || { echo "not ok $line"; tail -n 30 ~/log; exit 1; }
  echo "ok $((SECONDS - began)) s: ${line%%$'\n'*}"
  # The cluster has another port if a server outside of the chroot has the usual one.
  [[ $line != *pg_createcluster* ]] || export PGPORT="$(pg_lsclusters --no-header | awk '{ print $3 }')"
done 3<"$1"
SHELL
chroot "$machine" chown -R dev /home/dev

test_that 'the machine has GCC 16' tests/support/chroot.sh add "$machine" gcc

cp -a "$machine" "$work/image"
tests/support/manual.py example container >"$work/image/root/container"
tests/support/excerpt.py Dockerfile 'pg_idempotency setup' >"$work/image/root/container-init"
test_that 'the image installs nothing, and can be set up' tests/support/chroot.sh run "$work/image" \
  "PIP_CERT=/etc/ssl/certs/ca-certificates.crt PGPORT=$(free_port) /home/dev/pg_idempotency/tests/packaging/image.sh /root/container /root/container-init"
rm -rf --one-file-system "$work/image"

test_that 'the newcomers have the other toolchains' tests/support/chroot.sh add "$machine" cmake node python

cp -a "$machine" "$work/tutorial"
tests/support/chroot.sh run "$work/tutorial" 'su dev --login --command "bash ~/type ~/tutorial"' || failed=1
rm -rf --one-file-system "$work/tutorial"
tests/support/chroot.sh run "$machine" 'su dev --login --command "bash ~/type ~/readme"' || failed=1
