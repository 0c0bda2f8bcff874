# What .ci/run adds to make check: the own tests of each package, adapter and tool, and the examples of the manual.

# The Node package passes its tests and keeps the work of random handlers. Each of its frameworks keeps the rules
# about HTTP.
suite(node.package SECONDS 427 BUILDS extension idempotency-fingerprint INSTALLS @protocol @node
  RUNS npm test --prefix client/node)
suite(node.random SECONDS 50 BUILDS extension INSTALLS @protocol @node RUNS client/node/test/random/run.sh)
suite(node.payments SECONDS 25 BUILDS extension INSTALLS @pytest @node RUNS tests/conformance/run.sh payments steps 50)
suite(node.nest SECONDS 110 BUILDS extension INSTALLS @protocol @node RUNS tests/conformance/apps/run.sh nest)
suite(node.koa SECONDS 60 BUILDS extension INSTALLS @protocol @node RUNS tests/conformance/apps/run.sh koa)
suite(node.fastify SECONDS 70 BUILDS extension INSTALLS @protocol @node RUNS tests/conformance/apps/run.sh fastify)
suite(node.hono SECONDS 73 BUILDS extension INSTALLS @protocol @node RUNS tests/conformance/apps/run.sh hono)

# So do the packages for Python and Rails.
suite(python.package SECONDS 318 BUILDS extension idempotency-fingerprint INSTALLS @protocol @frameworks
  RUNS ${pytest} client/python/tests)
suite(python.flask SECONDS 62 BUILDS extension INSTALLS @protocol @frameworks RUNS tests/conformance/apps/run.sh flask)
suite(rails.package SECONDS 169 BUILDS extension idempotency-fingerprint INSTALLS @protocol @rails
  RUNS ruby client/ruby/test/all.rb)

# The packages for Go and Java pass their linters, and fit their frameworks.
suite(middleware.go_package SECONDS 183 BUILDS extension INSTALLS @protocol RUNS tests/conformance/apps/go/check.sh)
suite(middleware.java_package SECONDS 478 BUILDS extension INSTALLS @protocol RUNS client/java/tests/run.sh)
suite(middleware.java_jetty SECONDS 57 BUILDS extension INSTALLS @protocol
  RUNS tests/conformance/apps/run.sh java_jetty)

# The driver for libpqxx conforms, and keeps the work of random handlers, also when connections are cut.
suite(libpqxx SECONDS 190 BUILDS extension idempotency_protocol INSTALLS @protocol @adapters RUNS tests/libpqxx/run.sh)

# The example of AtMostOnce on Pistache works, and an error handler of cpp-httplib keeps our problem documents. The
# examples drain on SIGTERM, and a temporary Stage gets a warning.
suite(http_servers SECONDS 82 BUILDS extension installed orders_server INSTALLS @pytest @adapters
  RUNS ${pytest} tests/docs/http_servers_test.py)
suite(http_servers.temporaries SECONDS 10 BUILDS extension installed orders_server INSTALLS @pytest @adapters
  RUNS ${pytest} tests/unit/temporaries_test.py)

# Requests with a key recover from a silent or read-only primary and from a new password, and wait for a stalled
# standby.
suite(failover.stage SECONDS 90 BUILDS extension stage_service idempotency_protocol INSTALLS @protocol
  RUNS tests/conformance/stage/run.sh failover)
suite(failover.python SECONDS 325 BUILDS extension INSTALLS @protocol @frameworks
  RUNS tests/conformance/apps/run.sh --failover flask,django,fastapi)
suite(failover.node SECONDS 124 BUILDS extension INSTALLS @protocol @node
  RUNS tests/conformance/apps/run.sh --failover express)
suite(failover.rails SECONDS 100 BUILDS extension INSTALLS @protocol @rails
  RUNS tests/conformance/apps/run.sh --failover rails)
suite(slow_server.stage SECONDS 95 BUILDS extension stage_service idempotency_protocol INSTALLS @protocol
  RUNS tests/conformance/stage/run.sh slow stalled_standby_is_waited_for own_stalled_standby_is_waited_for)

# A typical handler takes an exact number of round trips and waits for the disk in each library, and its reads of the
# catalogs do not grow with the schema.
suite(cost SECONDS 57 BUILDS extension bench_service INSTALLS @services @adapters RUNS tests/bench/cost.py)

# The installation works in each locale.
suite(operations.locale SECONDS 28 BUILDS extension INSTALLS @pytest @frameworks
  RUNS ${pytest} tests/operations/locale_test.py)

# Each tool finds what it should. Each command that the doctor or a hint prints cures its fault, and breaks nothing
# else.
suite(doctor SECONDS 221 BUILDS extension idempotency-doctor INSTALLS @pytest @cron RUNS tests/tools/doctor/run.sh)
suite(remedies SECONDS 228 BUILDS extension idempotency-doctor INSTALLS @pytest @cron
  RUNS ${pytest} tests/docs/remedies_test.py)
suite(verify SECONDS 67 BUILDS extension idempotency-verify INSTALLS @pytest @frameworks RUNS tests/tools/verify/run.sh)
suite(passwords SECONDS 2 BUILDS extension installed INSTALLS @pytest RUNS ${pytest} tests/tools/passwords_test.py)
suite(fingerprint SECONDS 27 BUILDS extension unit_tests idempotency-fingerprint INSTALLS @pytest
  RUNS tests/tools/fingerprint.sh)
suite(production.set_up SECONDS 208 BUILDS extension installed INSTALLS @pytest @cron
  RUNS ${pytest} tests/docs/set_up_test.py)
suite(production.cron SECONDS 106 BUILDS extension idempotency-doctor INSTALLS @pytest @cron
  RUNS ${pytest} tests/docs/cron_test.py)

# Each command and program in the manual works on a server with Debian's defaults. The client to copy keeps its key
# until it knows the outcome.
suite(examples SECONDS 1784 BUILDS extension all INSTALLS @services @adapters @cron @headers
  RUNS tests/docs/examples.sh)
suite(client SECONDS 31 BUILDS extension INSTALLS @protocol @node RUNS tests/docs/client.mjs)

# Programs build on an installed library, with CMake and pkg-config, and make uninstall removes only what make install
# added.
suite(install SECONDS 41 BUILDS extension installed INSTALLS @pytest @headers RUNS tests/packaging/install.sh)

# make demo and make test use what a machine has, name the rest, and leave alone the user's own server.
suite(dependencies SECONDS 12 BUILDS extension INSTALLS @pytest @headers
  RUNS ${pytest} tests/packaging/dependencies_test.py)
suite(environment SECONDS 20 BUILDS extension orders_server INSTALLS @pytest @orders
  RUNS ${pytest} tests/packaging/environment_test.py)

# The linters and type checkers find nothing, and the formatters of Debian 12 would change nothing.
suite(lint.python SECONDS 142 INSTALLS @pytest @linters @frameworks RUNS tests/static/python.sh)
suite(lint.javascript SECONDS 65 INSTALLS @pytest @node RUNS tests/static/javascript.sh)
suite(lint.ruby SECONDS 41 INSTALLS @pytest @linters @rails RUNS tests/static/ruby.sh)
suite(lint.format SECONDS 25 INSTALLS @pytest @linters RUNS tests/static/formatted.sh)
