# Suites in no gate, because you have to install their programs yourself.

# Everything works on a coordinator with two workers, which the suite starts from the server of PG_CONFIG.
# CITUS="host=... dbname=..." takes a cluster of yours, and runs only the SQL and HTTP tests.
suite(citus SECONDS 300 BUILDS extension installed orders_server conformance_tests stage_service
  INSTALLS @everything RUNS tests/operations/citus/run.sh)

# The example of AtMostOnce on oat++ 1.3.1 works. OATPP names the prefix of its installation.
set(oatpp_prefix /usr/local)
if(DEFINED ENV{OATPP})
  set(oatpp_prefix $ENV{OATPP})
endif()
suite(oatpp SECONDS 300 BUILDS extension installed orders_server INSTALLS @pytest @adapters
  RUNS env OATPP=${oatpp_prefix} ${pytest} tests/docs/http_servers_test.py)
