# What make check-all adds to make check-candidate. It takes hours, so a release may not have passed it.

# make check passes with PostgreSQL 17 on Debian 13, and with 18 on Debian 14.
suite(matrix.17 SECONDS 3600 INSTALLS @pytest RUNS tests/packaging/matrix.sh trixie)
suite(matrix.18 SECONDS 3600 INSTALLS @pytest RUNS tests/packaging/matrix.sh forky)

# The packages and the C++ adapters work with the oldest and the newest versions that they declare.
suite(versions.node SECONDS 600 BUILDS extension idempotency-fingerprint INSTALLS @protocol
  RUNS client/node/test/versions.sh)
suite(versions.python SECONDS 600 BUILDS extension idempotency-fingerprint INSTALLS @protocol
  RUNS client/python/tests/versions.sh)
suite(versions.cpp SECONDS 600 BUILDS extension installed orders_server INSTALLS @everything
  RUNS tests/packaging/versions.sh)
suite(drogon.newest SECONDS 750 BUILDS extension INSTALLS @pytest RUNS tests/drogon/run.sh forky)

# The library builds with Clang and libc++, without libpq or the tools, into a shared object, and from a moved prefix.
suite(toolchains SECONDS 540 BUILDS extension idempotency INSTALLS @everything RUNS tests/packaging/toolchains.sh)

# Neither a server with assertions nor the sanitizers find a fault. Neither the server nor a service grows.
suite(assertions SECONDS 1490 BUILDS extension INSTALLS @everything @postgresql RUNS tests/faults/assertions.sh)
suite(sanitizers.threads SECONDS 1490 BUILDS extension INSTALLS @cpp @boost @headers @protocol
  RUNS tests/faults/sanitize.sh threads)
suite(more_stage.sanitizers SECONDS 270 BUILDS extension INSTALLS @protocol @cpp @boost
  RUNS tests/conformance/stage/run.sh sanitizers)
suite(more_libpqxx.address SECONDS 160 BUILDS extension INSTALLS @protocol @adapters @cpp
  RUNS tests/libpqxx/run.sh address,undefined)
suite(more_libpqxx.thread SECONDS 160 BUILDS extension INSTALLS @protocol @adapters @cpp
  RUNS tests/libpqxx/run.sh thread)
suite(memory SECONDS 60 BUILDS extension orders_server INSTALLS @pytest RUNS tests/faults/memory.sh)

# The tests reach nine tenths of each package.
suite(coverage.node SECONDS 1080 BUILDS extension idempotency-fingerprint INSTALLS @protocol
  RUNS tests/coverage/node.sh)
suite(coverage.python SECONDS 1080 BUILDS extension idempotency-fingerprint INSTALLS @protocol
  RUNS tests/coverage/python.sh)
suite(coverage.ruby SECONDS 1080 BUILDS extension idempotency-fingerprint INSTALLS @protocol @rails
  RUNS tests/coverage/ruby.sh)

# All implementations of the fingerprint agree on random input.
suite(differential SECONDS 150 BUILDS extension unit_tests idempotency-fingerprint INSTALLS @pytest
  RUNS tests/tools/fingerprint.sh long)

# The remaining combinations of libraries, drivers and installations conform, and recover from failovers.
suite(more_stage.portable SECONDS 270 BUILDS extension stage_service idempotency_protocol INSTALLS @protocol
  RUNS env INSTALLATION=portable tests/conformance/stage/run.sh)
suite(more_libpqxx.portable SECONDS 160 BUILDS extension idempotency_protocol INSTALLS @protocol @adapters
  RUNS tests/libpqxx/run.sh portable)
suite(more_node.orms SECONDS 90 BUILDS extension INSTALLS @protocol
  RUNS env RANDOM_HANDLERS=3000 client/node/test/random/run.sh all)
suite(more_python.payments SECONDS 90 BUILDS extension INSTALLS @protocol
  RUNS env INSTALLATION=portable ${pytest} client/python/tests/test_payments.py)
suite(more_middleware.messages SECONDS 60 BUILDS extension INSTALLS @protocol @redis
  RUNS env CONSUMERS=go_pgx,go_native,go_postgres,java ${pytest} tests/docs/messages)
suite(more_middleware.spring SECONDS 60 BUILDS extension INSTALLS @protocol
  RUNS env INSTALLATION=portable SPRING_BOOT=3.5.16 SPRING_PROFILES_ACTIVE=jpa
    ${rules} spring_atomic)
suite(more_middleware.boot_3 SECONDS 60 BUILDS extension INSTALLS @protocol
  RUNS env INSTALLATION=portable SPRING_BOOT=3.5.16 client/java/tests/run.sh -k transaction_test)
suite(more_failover SECONDS 60 BUILDS extension INSTALLS @protocol
  RUNS ${rules} --failover go_pq,go_atomic,go_atomic_pq,go_atomic_pgxpool)
suite(more_failover.defaults SECONDS 60 BUILDS extension INSTALLS @protocol
  RUNS env FAILOVERS=defaults ${rules} --failover go,go_atomic,go_atomic_pgxpool)
suite(more_failover.spring SECONDS 60 BUILDS extension INSTALLS @protocol RUNS ${rules} --failover spring_atomic)
suite(more_failover.libpqxx SECONDS 60 BUILDS extension idempotency_protocol INSTALLS @protocol @adapters
  RUNS tests/libpqxx/run.sh failover)

# The libraries conform beside Sentry and OpenTelemetry, and behind PgBouncer.
suite(monitoring.node_sentry SECONDS 100 BUILDS extension INSTALLS @protocol
  RUNS env MONITORING=sentry ${rules} express)
suite(monitoring.node_opentelemetry SECONDS 100 BUILDS extension INSTALLS @protocol
  RUNS env MONITORING=opentelemetry ${rules} express)
suite(monitoring.node_comments SECONDS 100 BUILDS extension INSTALLS @protocol
  RUNS env MONITORING=sqlcommenter ${rules} express)
suite(monitoring.python_sentry SECONDS 100 BUILDS extension INSTALLS @protocol
  RUNS env MONITORING=sentry ${rules} django,flask,fastapi)
suite(monitoring.python_opentelemetry SECONDS 100 BUILDS extension INSTALLS @protocol
  RUNS env MONITORING=opentelemetry ${rules} django,flask,fastapi)
suite(monitoring.python_comments SECONDS 100 BUILDS extension INSTALLS @protocol
  RUNS env MONITORING=opentelemetry SQL_COMMENTS=1 ${rules} django,flask,fastapi)
suite(pooler.node SECONDS 100 BUILDS extension INSTALLS @protocol
  RUNS env POOLER=pgbouncer ${rules} express,express_4)
suite(pooler.python SECONDS 100 BUILDS extension INSTALLS @protocol
  RUNS env POOLER=pgbouncer ${rules} django,flask,fastapi)
suite(pooler.rails SECONDS 100 BUILDS extension INSTALLS @protocol @rails RUNS env POOLER=pgbouncer ${rules} rails)
suite(pooler.stage SECONDS 100 BUILDS extension stage_service idempotency_protocol INSTALLS @protocol
  RUNS env POOLER=pgbouncer tests/conformance/stage/run.sh protocol)
suite(pooler.at_most_once SECONDS 100 BUILDS extension stage_service idempotency_protocol INSTALLS @protocol
  RUNS env POOLER=pgbouncer tests/conformance/stage/run.sh once)
suite(pooler.middleware SECONDS 100 BUILDS extension INSTALLS @protocol
  RUNS env POOLER=pgbouncer ${rules} go,go_atomic,java,spring_atomic)

# 5,000 unknown outcomes are settled by the guide. A thousand payments charge each card once, and hold no connection.
suite(incident SECONDS 360 BUILDS extension INSTALLS @pytest
  RUNS env CASES=5000 ${pytest} tests/docs/incident_test.py)
suite(payments SECONDS 60 BUILDS extension INSTALLS @pytest RUNS tests/conformance/run.sh payments)

# A double click, a lost response and a reload in a real browser have one effect.
suite(browser SECONDS 60 BUILDS extension INSTALLS @pytest @browser RUNS tests/docs/client_browser.sh)
suite(forms SECONDS 60 BUILDS extension INSTALLS @services @browser RUNS tests/conformance/forms.sh)

# The schema tools of Prisma and Drizzle leave our tables alone, and goose installs them.
suite(schema_tools SECONDS 60 BUILDS extension INSTALLS @pytest RUNS tests/conformance/schema_tools.sh)
suite(schema_tools.goose SECONDS 60 BUILDS extension INSTALLS @pytest RUNS tests/operations/goose.sh)

# The GitHub workflows pass actionlint.
suite(workflows SECONDS 10 INSTALLS @pytest RUNS tests/static/workflows.sh)
