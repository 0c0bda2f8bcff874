#!/usr/bin/env bash
# A newcomer with a fresh Debian types the commands of README.md and docs/getting-started.md word by word, as an ordinary user, then those of the packages for Node and Python.
# Prints each command with its time.
# Called by tests/run.sh, as root: first_hour.sh [RELEASE]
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

# The commands of a page in their order, but for make test, which tests this project. SQL goes through psql.
commands_of() { # PAGE
  awk '
    /^```(sh|console|sql)$/ { kind = substr($0, 4); next }
    /^```$/ { if (kind == "sql") print "psql --no-psqlrc --set ON_ERROR_STOP=1 shop <<SQL\n" text "SQL\0"; kind = text = ""; next }
    kind == "sh" { sub(/ +#.*/, "") } kind == "console" { if (!sub(/^\$ /, "")) next }
    kind == "sql" { text = text $0 "\n" } kind ~ /sh|console/ && $0 != "make test" { print $0 "\0" }' "$1"
}
{
  commands_of <(sed '/^## /,$d' README.md)
  commands_of docs/getting-started.md
  commands_of <(sed -n '/^## /,$p' README.md)
  tr '\n' '\0' <<'TYPED'
replays
kill $!; wait
sudo apt-get install -y nodejs npm
mkdir ~/express && cd ~/express && cp ~/pg_idempotency/client/examples/hello.mjs .
TYPED
  commands_of client/node/README.md
  tr '\n' '\0' <<'TYPED'
replays
kill $!; wait
sudo apt-get install -y python3-venv
python3 -m venv ~/django && cd ~/django && . bin/activate && cp ~/pg_idempotency/tests/packaging/django_project.py .
pip install django 'psycopg[binary]'
TYPED
  commands_of client/python/README.md
  tr '\n' '\0' <<'TYPED'
python django_project.py runserver --noreload 8080 &
replays
TYPED
} >"$home/typed"
cat >"$home/type" <<'SHELL'
cd ~/pg_idempotency
listens() { until curl --silent --output /dev/null http://127.0.0.1:8080; do kill -0 $! && sleep 0.1 || return 1; done; }
replays() { # the second request gets the first response
  curl "${request[@]}" http://127.0.0.1:8080/orders
  curl "${request[@]}" http://127.0.0.1:8080/orders | grep -i '^Idempotent-Replay: true'
}
while IFS= read -r -d '' line <&3; do
  line=${line#$'\n'}
  began=$SECONDS
  { eval "$line" && { [[ $line != *' &' ]] || listens; }; } >~/log 2>&1 </dev/null || { echo "not ok $line"; tail -n 30 ~/log; exit 1; }
  echo "ok $((SECONDS - began)) s: ${line%%$'\n'*}"
  # The cluster has another port if a server outside of the chroot has the usual one.
  [[ $line != *pg_createcluster* ]] || export PGPORT="$(pg_lsclusters --no-header | awk '{ print $3 }')"
done 3<~/typed
SHELL
chroot "$machine" chown -R dev /home/dev
tests/support/chroot.sh run "$machine" 'su dev --login --command "bash ~/type"' || failed=1

# The commands of the Dockerfile, in place of PostgreSQL's own image.
image() {
  {
    printf '%s\n' 'set -e' 'export PG_MAJOR=$(ls /usr/lib/postgresql) POSTGRES_USER=postgres POSTGRES_DB=image' 'mkdir /docker-entrypoint-initdb.d' \
      'cp -r /home/dev/pg_idempotency /tmp/source'
    awk '/^RUN / { sub(/^RUN /, ""); run = 1 } run' Dockerfile
    printf '%s\n' 'pg_ctlcluster -o "-c listen_addresses=" "$PG_MAJOR" main start' 'cd /' 'runuser -u postgres createdb image' \
      'runuser -u postgres /docker-entrypoint-initdb.d/idempotency.sh' "runuser -u postgres -- psql image -c 'SELECT idempotency_version()'"
  } >"$machine/root/image"
  tests/support/chroot.sh run "$machine" 'bash /root/image'
}
test_that 'the Dockerfile makes a server with the tables' image
