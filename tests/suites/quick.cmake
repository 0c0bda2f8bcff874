# make test: the extension and the C++ library. These suites need neither root nor pg_cron.

# The parts of the C++ library compute what they should.
suite(unit SECONDS 12 BUILDS unit_tests RUNS ${build}/tests/unit_tests)
suite(unit.messages SECONDS 21 BUILDS unit_tests RUNS tests/unit/messages.sh)

# The SQL functions do what their comments say, in one session and in several.
suite(regress SECONDS 32 BUILDS extension RUNS tests/regress/run.sh regress)
suite(isolation SECONDS 13 BUILDS extension RUNS tests/regress/run.sh isolation)

# The C++ library keeps its promises on a real server, also when connections are lost.
foreach(shard 0 1 2)
  suite(integration.${shard} SECONDS 60 BUILDS extension integration_tests
    RUNS env GTEST_TOTAL_SHARDS=3 GTEST_SHARD_INDEX=${shard} tests/integration/run.sh)
endforeach()

# A client sees the documented behaviour over HTTP, and an OpenAPI description that cannot work is refused.
suite(conformance SECONDS 17 BUILDS extension orders_server conformance_tests RUNS tests/conformance/run.sh cpp)
suite(openapi SECONDS 21 BUILDS extension idempotency idempotency-openapi RUNS tests/tools/openapi/run.sh)
