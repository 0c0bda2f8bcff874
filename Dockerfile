# PostgreSQL's own image with pg_idempotency. docs/operating.md#container shows how to run it.
#   docker build --target production -t shop-db .
ARG PG_MAJOR=17
FROM postgres:$PG_MAJOR-trixie AS extension
ARG PG_MAJOR
COPY . /tmp/source
RUN apt-get update && \
    apt-get install -y --no-install-recommends g++ libssl-dev make postgresql-server-dev-$PG_MAJOR && \
    make -C /tmp/source/extension clean install && \
    mkdir /usr/share/idempotency && \
    cp -r /tmp/source/migrations /tmp/source/sql /usr/share/idempotency && \
    apt-get purge -y --auto-remove g++ libssl-dev make postgresql-server-dev-$PG_MAJOR && \
    rm -rf /tmp/source /var/lib/apt/lists/*

# Adds pg_cron, pg_idempotency and the doctor. It installs nothing into a database, so a restore finds an empty one.
FROM extension AS production
COPY . /tmp/source
RUN tools='cmake g++ libcli11-dev libpq-dev libssl-dev libyaml-cpp-dev make nlohmann-json3-dev pkg-config' && \
    apt-get update && \
    apt-get install -y --no-install-recommends postgresql-$PG_MAJOR-cron $tools && \
    cmake -S /tmp/source/client -B /tmp/source/build -DCMAKE_INSTALL_PREFIX=/usr -DCMAKE_BUILD_TYPE=None -DCMAKE_UNITY_BUILD=ON && \
    cmake --build /tmp/source/build --target idempotency-doctor --parallel "$(nproc)" && \
    install --strip /tmp/source/build/idempotency-doctor /usr/bin && \
    ln -s ../share/idempotency/migrations/migrate /usr/bin/pg_idempotency && \
    apt-get purge -y --auto-remove $tools && \
    rm -rf /tmp/source /var/lib/apt/lists/*
# initdb copies this file into a new volume. An option in CMD would be lost as soon as the user passes any option.
RUN echo "shared_preload_libraries = 'pg_cron'" >>/usr/share/postgresql/$PG_MAJOR/postgresql.conf.sample

# The default target. Its first start installs the tables and functions into the database POSTGRES_DB, and it has no pg_cron.
FROM extension
RUN printf '%s\n' '#!/bin/sh' '/usr/share/idempotency/migrations/migrate up "user=$POSTGRES_USER dbname=$POSTGRES_DB" || exit' >/docker-entrypoint-initdb.d/idempotency.sh && \
    printf '%s\n' 'cat <<ADVICE' \
      'pg_idempotency: a restore into the database $POSTGRES_DB would lose the keys, because it already has our tables.' \
      'Before you restore a dump, and only while this database has no data, recreate it in the container:' \
      '  dropdb -U "$POSTGRES_USER" "$POSTGRES_DB" && createdb -U "$POSTGRES_USER" "$POSTGRES_DB"' \
      'ADVICE' >>/docker-entrypoint-initdb.d/idempotency.sh && \
    chmod 755 /docker-entrypoint-initdb.d/idempotency.sh
