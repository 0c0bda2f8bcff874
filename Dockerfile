# PostgreSQL's own image with the extension, pg_cron, pg_idempotency and the doctor. It installs nothing into a database,
# so a restore finds an empty one. docs/install.md#container shows how to run it.
#
# - The build needs BuildKit. Before Docker 23, set DOCKER_BUILDKIT=1.
# - With --build-arg PG_MAJOR=18 or later, mount the volume at /var/lib/postgresql.
# - If you set POSTGRES_USER, also pass it to docker exec as -e PGUSER=NAME.
# - On a new volume, pg_cron runs its jobs in background workers, so they need no password but cannot contain BEGIN.
#   On an existing volume, setup prints how to load pg_cron.
# - A script in /docker-entrypoint-initdb.d can create the service's login, and then run:
#
#     pg_idempotency setup "dbname=$POSTGRES_DB user=$POSTGRES_USER" --service shop_app
ARG PG_MAJOR=17
FROM postgres:$PG_MAJOR-trixie AS production
ARG PG_MAJOR
COPY . /tmp/source
# Debian's GCC and CMake are too old. GCC is only mounted, because what it builds here needs none of its libraries.
RUN --mount=from=gcc:16-trixie,source=/usr/local,target=/mnt/gcc \
    PATH=/mnt/gcc/bin:$PATH && \
    tools="binutils libc6-dev libcli11-dev libpq-dev libssl-dev libyaml-cpp-dev make nlohmann-json3-dev pkg-config postgresql-server-dev-$PG_MAJOR python3-venv zlib1g-dev" && \
    apt-get update && \
    apt-get install -y --no-install-recommends postgresql-$PG_MAJOR-cron $tools && \
    python3 -m venv /tmp/source/venv && . /tmp/source/venv/bin/activate && pip install --no-cache-dir 'cmake>=4.4' && \
    make -C /tmp/source/extension clean install && \
    cmake -S /tmp/source/client -B /tmp/source/build -DCMAKE_INSTALL_PREFIX=/usr -DCMAKE_BUILD_TYPE=None -DCMAKE_UNITY_BUILD=ON && \
    cmake --build /tmp/source/build --target idempotency-doctor --parallel "$(nproc)" && \
    install --strip /tmp/source/build/idempotency-doctor /usr/bin && \
    mkdir /usr/share/idempotency && \
    cp -r /tmp/source/migrations /tmp/source/sql /usr/share/idempotency && \
    ln -s ../share/idempotency/migrations/migrate /usr/bin/pg_idempotency && \
    apt-get purge -y --auto-remove $tools && \
    rm -rf /tmp/source /var/lib/apt/lists/*
# initdb copies this file into a new volume. An option in CMD would be lost as soon as the user passes any option.
# Background workers need no password, which a new container would lose, and no TCP, which init scripts lack.
RUN printf '%s\n' "shared_preload_libraries = 'pg_cron'" 'cron.use_background_workers = on' \
      >>/usr/share/postgresql/$PG_MAJOR/postgresql.conf.sample
