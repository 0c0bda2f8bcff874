# What .ci/run adds to make check: the own tests of each package, adapter and tool, and the examples of the manual.

# The Node package passes its tests, keeps the work of random handlers, and keeps the conformance rules with the
# extension. The frameworks that share their core with Express run only the rules about HTTP and frameworks.
suite(node.package SECONDS 333 BUILDS extension idempotency-fingerprint INSTALLS @protocol
  RUNS npm test --prefix client/node)
suite(node.random SECONDS 64 BUILDS extension INSTALLS @protocol RUNS client/node/test/random/run.sh)
suite(node.payments SECONDS 32 BUILDS extension INSTALLS @pytest RUNS tests/conformance/run.sh payments steps 50)
suite(node.express_4 SECONDS 60 BUILDS extension INSTALLS @protocol RUNS ${rules} express_4)
suite(node.nest SECONDS 39 BUILDS extension INSTALLS @protocol RUNS ${rules} nest)
suite(node.koa SECONDS 43 BUILDS extension INSTALLS @protocol RUNS ${rules} koa)
suite(node.fastify SECONDS 36 BUILDS extension INSTALLS @protocol RUNS ${rules} fastify)
suite(node.hono SECONDS 37 BUILDS extension INSTALLS @protocol RUNS ${rules} hono)

# So do the packages for Python and Rails.
suite(python.package SECONDS 316 BUILDS extension idempotency-fingerprint INSTALLS @protocol
  RUNS ${pytest} client/python/tests)
suite(python.django SECONDS 82 BUILDS extension INSTALLS @protocol RUNS ${rules} django)
suite(python.fastapi SECONDS 68 BUILDS extension INSTALLS @protocol RUNS ${rules} fastapi)
suite(rails.extension SECONDS 75 BUILDS extension INSTALLS @protocol @rails RUNS ${rules} rails)
suite(rails.package SECONDS 165 BUILDS extension idempotency-fingerprint INSTALLS @protocol @rails
  RUNS ruby client/ruby/test/all.rb)

# The packages for Go and Java pass their linters, and fit their frameworks.
suite(go.package SECONDS 191 BUILDS extension INSTALLS @protocol RUNS tests/conformance/apps/go/check.sh)
suite(java.package SECONDS 343 BUILDS extension INSTALLS @protocol RUNS client/java/tests/run.sh)
suite(java.jetty SECONDS 59 BUILDS extension INSTALLS @protocol RUNS ${rules} java_jetty)

# The driver for libpqxx conforms, and keeps the work of random handlers, also when connections are cut.
suite(libpqxx SECONDS 186 BUILDS extension idempotency_protocol INSTALLS @protocol @adapters RUNS tests/libpqxx/run.sh)

# The example of AtMostOnce on Pistache works, and an error handler of cpp-httplib keeps our problem documents. The
# examples drain on SIGTERM, and a temporary Stage gets a warning.
suite(http_servers SECONDS 77 BUILDS extension installed orders_server INSTALLS @pytest @adapters
  RUNS ${pytest} tests/docs/http_servers_test.py)
suite(http_servers.payments SECONDS 20 BUILDS extension installed orders_server INSTALLS @pytest @adapters
  RUNS ${pytest} tests/docs/payments_test.py)
suite(http_servers.poco SECONDS 15 BUILDS extension installed orders_server INSTALLS @pytest @adapters
  RUNS ${pytest} tests/docs/stage_on_poco_test.py)
suite(http_servers.temporaries SECONDS 12 BUILDS extension installed orders_server INSTALLS @pytest @adapters
  RUNS ${pytest} tests/unit/temporaries_test.py)

# The adapters compile as a program's first header, and with the Response of the newest cpp-httplib.
suite(http_servers.headers SECONDS 15 INSTALLS @pytest @orders @boost RUNS ${pytest} tests/unit/adapter_headers_test.py)

# Requests with a key recover from a silent or read-only primary and from a new password, and wait for a stalled
# standby.
suite(failover.stage SECONDS 36 BUILDS extension stage_service idempotency_protocol INSTALLS @protocol
  RUNS tests/conformance/stage/run.sh failover)
foreach(framework django fastapi flask)
  suite(failover.${framework} SECONDS 66 BUILDS extension INSTALLS @protocol
    RUNS ${rules} --failover ${framework})
endforeach()
suite(failover.node SECONDS 70 BUILDS extension INSTALLS @protocol RUNS ${rules} --failover express)
suite(failover.rails SECONDS 75 BUILDS extension INSTALLS @protocol @rails RUNS ${rules} --failover rails)
suite(slow_server.stage SECONDS 93 BUILDS extension stage_service idempotency_protocol INSTALLS @protocol
  RUNS tests/conformance/stage/run.sh slow stalled_standby_is_waited_for own_stalled_standby_is_waited_for)

# A typical handler takes an exact number of round trips and waits for the disk in each library, and its reads of the
# catalogs do not grow with the schema.
suite(cost SECONDS 86 BUILDS extension bench_service INSTALLS @services @adapters RUNS tests/bench/cost.py)

# The rules for Prometheus fire on the real metrics of the adapter and of the SQL exporter.
suite(alerts SECONDS 20 BUILDS extension scraped_service INSTALLS @pytest @prometheus
  RUNS ${pytest} tests/operations/alerts)

# The installation works in each locale.
suite(operations.locale SECONDS 24 BUILDS extension INSTALLS @pytest
  RUNS ${pytest} tests/operations/locale_test.py)

# Each tool finds what it should. Each command that the doctor or a hint prints cures its fault, and breaks nothing
# else.
suite(doctor SECONDS 193 BUILDS extension idempotency-doctor INSTALLS @pytest @cron RUNS tests/tools/doctor/run.sh)
suite(setup.remedies SECONDS 126 BUILDS extension idempotency-doctor INSTALLS @pytest @cron
  RUNS ${pytest} tests/operations/setup/remedies_test.py)
suite(verify SECONDS 85 BUILDS extension idempotency-verify INSTALLS @pytest RUNS tests/tools/verify/run.sh)
suite(passwords SECONDS 2 BUILDS extension installed INSTALLS @pytest RUNS ${pytest} tests/tools/passwords_test.py)
suite(fingerprint SECONDS 46 BUILDS extension unit_tests idempotency-fingerprint INSTALLS @pytest
  RUNS tests/tools/fingerprint.sh)

# Each command and program in the manual works on a server with Debian's defaults. The client to copy keeps its key
# until it knows the outcome.
set(needs BUILDS extension installed INSTALLS @services @adapters @cron @headers)
set(long_pages README.md docs/cpp.md docs/existing.md docs/install.md docs/operating.md docs/upgrading.md)
foreach(page IN LISTS long_pages)
  cmake_path(GET page STEM name)
  suite(examples.${name} SECONDS 70 ${needs} RUNS tests/docs/examples.sh ${page})
endforeach()
suite(examples.other_pages SECONDS 148 ${needs} RUNS tests/docs/examples.sh --except ${long_pages})
suite(examples.packages SECONDS 120 BUILDS extension INSTALLS @services RUNS tests/docs/packages.sh)
suite(examples.reader SECONDS 14 BUILDS extension INSTALLS @pytest RUNS tests/docs/reader_test.sh)
suite(examples.stored SECONDS 15 BUILDS extension INSTALLS @pytest RUNS tests/docs/stored_responses.sh)
suite(client SECONDS 31 BUILDS extension INSTALLS @protocol RUNS tests/docs/client.mjs)

# Programs build on an installed library, with CMake and pkg-config, and make uninstall removes only what make install
# added.
suite(install SECONDS 56 BUILDS extension installed INSTALLS @pytest @headers RUNS tests/packaging/install.sh)

# The extension and the tools run with only the distribution's libstdc++.
suite(runtime SECONDS 5 BUILDS extension installed INSTALLS @pytest RUNS ${pytest} tests/packaging/runtime_test.py)

# make demo and make test use what a machine has, name the rest, and leave alone the user's own server.
suite(dependencies SECONDS 14 BUILDS extension INSTALLS @pytest @headers
  RUNS ${pytest} tests/packaging/dependencies_test.py)
suite(environment SECONDS 17 BUILDS extension orders_server INSTALLS @pytest @orders
  RUNS ${pytest} tests/packaging/environment_test.py)

# The linters and type checkers find nothing, and the formatters would change nothing.
suite(lint.python SECONDS 63 INSTALLS @pytest @linters RUNS tests/static/python.sh)
suite(lint.javascript SECONDS 48 INSTALLS @pytest RUNS tests/static/javascript.sh)
suite(lint.ruby SECONDS 41 INSTALLS @pytest @linters @rails RUNS tests/static/ruby.sh)
suite(lint.format SECONDS 41 INSTALLS @pytest @linters RUNS tests/static/formatted.sh)
