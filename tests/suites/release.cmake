# What make check-candidate adds to .ci/run: other servers and platforms, analysis, and the rest of the manual. These
# suites need root and micromamba.

# Both installations pass the SQL tests on PostgreSQL 16 to 19, and make installcheck passes twice. The suite
# random runs only on 19 here, because conda-forge has built 16 without ICU, and matrix runs it on 17 and 18.
suite(servers.16 SECONDS 360 BUILDS extension INSTALLS @pytest RUNS tests/packaging/servers.sh 16)
suite(servers.17 SECONDS 360 BUILDS extension INSTALLS @pytest RUNS tests/packaging/servers.sh 17)
suite(servers.18 SECONDS 200 BUILDS extension INSTALLS @pytest RUNS tests/packaging/servers.sh 18)
suite(servers.19 SECONDS 940 BUILDS extension INSTALLS @pytest RUNS tests/packaging/servers.sh 19)

# The extension, the library and the tools link for macOS on arm64. The fingerprint vectors and some SQL tests pass
# for Linux on arm64, under qemu.
suite(macos.extension SECONDS 26 BUILDS extension INSTALLS @macos RUNS tests/packaging/macos.sh extension)
suite(macos.library SECONDS 400 INSTALLS @cpp @macos RUNS tests/packaging/macos.sh library)
suite(arm64 SECONDS 420 RUNS tests/packaging/arm64.sh)

# On a fresh machine, each command of the README works, also without root, and so do the Debian packages. Each package
# installs from a git URL.
suite(first_hour SECONDS 900 BUILDS extension INSTALLS @pytest RUNS tests/packaging/first_hour.sh)
suite(without_root SECONDS 480 BUILDS extension INSTALLS @pytest RUNS ${pytest} tests/packaging/without_root_test.py)
suite(packages SECONDS 900 BUILDS extension INSTALLS @pytest RUNS tests/packaging/packages.sh)
suite(anywhere SECONDS 790 BUILDS extension INSTALLS @services @orders @headers RUNS tests/packaging/anywhere.sh)

# The tests reach nine tenths of the extension, the library and the tools. Static analysis, a short fuzzing run and
# the sanitizers find nothing.
suite(coverage SECONDS 1080 BUILDS extension INSTALLS @everything RUNS tests/coverage/run.sh)
suite(analyze SECONDS 1080 BUILDS extension INSTALLS @everything RUNS tests/static/analyze.sh)
suite(fuzz SECONDS 150 INSTALLS @cpp RUNS tests/faults/fuzz/run.sh 20)
suite(sanitizers.client SECONDS 1490 BUILDS extension INSTALLS @cpp @boost @headers @protocol
  RUNS tests/faults/sanitize.sh client)

# Each allocation and each call of the server can fail. Random sessions leave no second effect, no lock and no broken
# index.
suite(anomalies SECONDS 360 BUILDS extension extension_anomalies INSTALLS @pytest @headers
  RUNS tests/faults/anomalies/run.sh)
suite(sessions SECONDS 60 BUILDS extension INSTALLS @pytest RUNS tests/faults/sessions.py)
suite(portable_sessions SECONDS 60 BUILDS extension INSTALLS @pytest RUNS tests/faults/sessions.py 60 portable)

# No way of using a key takes over 5 percent more instructions than recorded, relative to SQL by hand, and no library
# does, relative to its service without a key. No request body takes a service with the options of the first examples
# to 400 MB.
suite(instructions SECONDS 240 BUILDS extension INSTALLS @valgrind RUNS tests/bench/instructions.sh check)
suite(instructions.libraries SECONDS 600 BUILDS extension INSTALLS @valgrind @services @adapters @cpp @boost
  RUNS tests/bench/libraries.py --check)
suite(bodies SECONDS 600 BUILDS extension INSTALLS @services
  RUNS tests/faults/bodies.sh express,hono,flask,django,fastapi,rails)

# The command behind the manual's figures for disk space and WAL runs.
suite(sizing SECONDS 700 BUILDS extension INSTALLS @pytest
  RUNS bash -c "tests/bench/sizing.py && echo 'ok sizing.py runs'")

# The last release's services work with this database, its responses are ours, and the first examples of its manual
# work.
suite(upgrade.last_release SECONDS 144 BUILDS extension INSTALLS @services @headers
  RUNS tests/operations/upgrade/last_release.sh)
suite(responses SECONDS 62 BUILDS extension INSTALLS @pytest @headers RUNS tests/regress/beside_last_release.sh)
suite(last_release.cpp SECONDS 185 BUILDS extension installed INSTALLS @services @adapters @cron @headers
  RUNS tests/docs/last_release.sh cpp)
suite(last_release.packages SECONDS 64 BUILDS extension INSTALLS @services RUNS tests/docs/last_release.sh packages)
suite(last_release.middleware SECONDS 150 BUILDS extension INSTALLS @protocol
  RUNS tests/docs/last_release.sh middleware)

# A version can be begun, frozen and recorded.
suite(versioning SECONDS 26 INSTALLS @pytest @headers RUNS ${pytest} tests/operations/release_test.py)

# The recipes and the functions for other languages work, and so does the demo in a browser.
suite(recipes SECONDS 47 BUILDS extension INSTALLS @pytest @redis RUNS tests/docs/recipes.py)
suite(recipes.messages SECONDS 37 BUILDS extension INSTALLS @pytest @redis
  RUNS ${pytest} tests/docs/messages)
suite(recipes.postgrest SECONDS 46 BUILDS extension INSTALLS @pytest RUNS tests/docs/postgrest.py)
suite(middleware.messages SECONDS 57 BUILDS extension INSTALLS @protocol @redis
  RUNS env CONSUMERS=go_pgx,go_native,java ${pytest} tests/docs/messages -k portable)
suite(languages SECONDS 200 BUILDS extension INSTALLS @services RUNS tests/docs/languages.sh)
suite(shop SECONDS 60 BUILDS extension orders_server INSTALLS @pytest @browser RUNS tests/docs/shop.sh)

# The guide for operators works after each installation: keys are deleted, a dump restores, a service drains, and the
# request of a killed service is settled. Keys survive replication and a failover.
suite(production SECONDS 69 BUILDS extension INSTALLS @services @cron RUNS ${pytest} tests/docs/production_test.py)
suite(production.incident SECONDS 12 BUILDS extension INSTALLS @pytest
  RUNS ${pytest} tests/docs/incident_test.py)
suite(production.shutdown SECONDS 92 BUILDS extension INSTALLS @services
  RUNS ${pytest} tests/docs/shutdown_test.py -k "not golang and not java")
suite(go.shutdown SECONDS 16 BUILDS extension INSTALLS @protocol RUNS ${pytest} tests/docs/shutdown_test.py -k golang)
suite(java.shutdown SECONDS 160 BUILDS extension INSTALLS @protocol RUNS ${pytest} tests/docs/shutdown_test.py -k java)
suite(transfer SECONDS 60 BUILDS extension INSTALLS @pytest @cron RUNS tests/operations/transfer/run.sh)

# The libraries work with a database in SQL_ASCII.
file(STRINGS ../conformance/apps/encoding_rules encoding_rules)
suite(across.encodings SECONDS 29 BUILDS extension INSTALLS @services
  RUNS env ENCODING=SQL_ASCII ${rules} flask,django,fastapi,rails,express ${encoding_rules})
suite(middleware.encodings SECONDS 13 BUILDS extension INSTALLS @protocol
  RUNS env ENCODING=SQL_ASCII ${rules} go,java ${encoding_rules})

# Go and Java recover from failovers. Each library waits for a stalled standby, a locked table and a slow trigger.
suite(middleware.failover SECONDS 115 BUILDS extension INSTALLS @protocol RUNS ${rules} --failover go,java)
suite(slow_server.cpp SECONDS 370 BUILDS extension stage_service idempotency_protocol INSTALLS @protocol
  RUNS tests/conformance/stage/run.sh slow)
suite(slow_server.libpqxx SECONDS 410 BUILDS extension idempotency_protocol INSTALLS @protocol @adapters
  RUNS tests/libpqxx/run.sh slow)
suite(slow_server.packages SECONDS 620 BUILDS extension INSTALLS @services
  RUNS ${rules} --slow-server express,flask,django,fastapi,rails)
suite(slow_server.middleware SECONDS 530 BUILDS extension INSTALLS @protocol
  RUNS ${rules} --slow-server go,go_pq,go_atomic,go_atomic_pq,go_atomic_pgxpool,java,spring_atomic)

# The gem works with Rails 7.2, the newest that Debian has.
suite(versions.rails SECONDS 600 BUILDS extension idempotency-fingerprint INSTALLS @protocol @rails
  RUNS client/ruby/test/versions.sh)

# Each framework also conforms with the other installation, and so do further frameworks and drivers.
# drogon.oldest runs on Debian 13.
suite(more_node.protocol SECONDS 90 BUILDS extension INSTALLS @protocol
  RUNS env INSTALLATION=portable ${rules} express_4,fastify,hono,hono_middleware,koa,nest)
suite(more_node.express SECONDS 77 BUILDS extension INSTALLS @protocol RUNS ${rules} express)
suite(more_node.apps SECONDS 90 BUILDS extension INSTALLS @protocol RUNS client/node/test/apps/run.sh)
suite(next SECONDS 60 BUILDS extension INSTALLS @protocol RUNS ${rules} next)
suite(prisma SECONDS 60 BUILDS extension INSTALLS @pytest RUNS tests/conformance/prisma.sh)
suite(more_python SECONDS 90 BUILDS extension INSTALLS @protocol
  RUNS env INSTALLATION=portable ${rules} django,django_atomic,fastapi)
suite(more_python.flask SECONDS 62 BUILDS extension INSTALLS @protocol RUNS ${rules} flask)
suite(more_middleware SECONDS 60 BUILDS extension INSTALLS @protocol
  RUNS env INSTALLATION=portable ${rules} go_pq,go_atomic_pq,go_atomic_pgxpool,java)
suite(drogon.oldest SECONDS 750 BUILDS extension INSTALLS @pytest RUNS tests/drogon/run.sh trixie)
