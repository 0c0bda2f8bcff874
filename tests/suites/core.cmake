# What make check adds to make test: all that a change to the SQL, the extension or the C++ library is likely to
# break.

# The SQL functions also work in PL/pgSQL, in a schema of their own, and on partitioned tables.
suite(portable SECONDS 45 BUILDS extension RUNS tests/regress/run.sh portable)
suite(portable_http SECONDS 12 BUILDS extension orders_server conformance_tests INSTALLS @protocol
  RUNS tests/conformance/run.sh portable)
suite(schema SECONDS 13 BUILDS extension RUNS tests/regress/run.sh schema)
suite(partitioned SECONDS 13 BUILDS extension RUNS tests/regress/run.sh partitioned)

# The extension's shortcut applies where it should, does what SQL does, and harms no table under races and crashes. The
# tests of make test also pass without it. RACE_SECONDS makes the race longer.
suite(shortcut SECONDS 90 BUILDS extension INSTALLS @pytest @headers RUNS ${pytest} tests/shortcut)
foreach(kind regress isolation)
  suite(without_shortcut.${kind} SECONDS 30 BUILDS extension INSTALLS @headers
    RUNS env SHORTCUT=off tests/regress/run.sh ${kind})
endforeach()
suite(without_shortcut.integration SECONDS 180 BUILDS extension integration_tests INSTALLS @headers
  RUNS env SHORTCUT=off tests/integration/run.sh)

# Both installations agree on generated calls, and replay the rows of format 2. The extension reads generated JSON as
# PostgreSQL does, and stores JSON of any shape within a memory cap.
suite(random SECONDS 39 BUILDS extension INSTALLS @pytest RUNS tests/regress/run.sh random)
suite(large_json SECONDS 27 BUILDS extension INSTALLS @pytest RUNS tests/faults/large_json.sh)

# The sanitizers find no fault in the SQL and isolation tests.
suite(sanitizers.server SECONDS 200 INSTALLS @pytest @headers RUNS tests/faults/sanitize.sh server)

# Updates, restores and the cleanup work beside running requests. Only a claim skips the wait for the disk, no request
# scans the keys, no overload captures a call, and an exposed superuser gets a warning.
suite(operations SECONDS 28 BUILDS extension INSTALLS @pytest RUNS ${pytest} tests/operations/database_test.py)
suite(operations.claim SECONDS 19 BUILDS extension INSTALLS @pytest RUNS ${pytest} tests/operations/claim_test.py)
suite(operations.overloads SECONDS 26 BUILDS extension INSTALLS @pytest @headers
  RUNS ${pytest} tests/operations/overloads_test.py)
suite(operations.superuser SECONDS 46 BUILDS extension INSTALLS @pytest
  RUNS ${pytest} tests/operations/superuser_test.py)
suite(operations.access SECONDS 190 BUILDS extension INSTALLS @pytest @headers
  RUNS ${pytest} tests/operations/access)
suite(operations.settings SECONDS 30 BUILDS extension INSTALLS @pytest @headers
  RUNS ${pytest} tests/operations/settings_test.py)
suite(operations.cases SECONDS 30 BUILDS extension INSTALLS @pytest @headers
  RUNS ${pytest} tests/operations/cases_test.py)
suite(operations.scans SECONDS 36 BUILDS extension INSTALLS @pytest @headers
  RUNS ${pytest} tests/operations/scans_test.py)
suite(operations.plans SECONDS 49 BUILDS extension INSTALLS @pytest @headers
  RUNS ${pytest} tests/operations/plans_test.py)
suite(operations.shortcuts SECONDS 13 BUILDS extension INSTALLS @pytest RUNS ${pytest} tests/bench/shortcuts_test.py)

# Each way to install works, also beside the tables of an application, and ends with a job that has run.
suite(setup SECONDS 240 BUILDS extension installed INSTALLS @pytest
  RUNS ${pytest} tests/operations/setup/command_test.py tests/operations/setup/guide_test.py)
suite(setup.job SECONDS 240 BUILDS extension idempotency-doctor INSTALLS @pytest @cron
  RUNS ${pytest} tests/operations/setup/job_test.py tests/operations/setup/pg_cron_test.py)
suite(setup.remove SECONDS 80 BUILDS extension installed INSTALLS @pytest @cron
  RUNS ${pytest} tests/operations/setup/remove_test.py)
suite(setup.migrate SECONDS 134 BUILDS extension INSTALLS @pytest @cron RUNS tests/operations/setup/run.sh)

# A database of each release can be updated, and its keys replay. The manual is enough to read them.
suite(upgrade SECONDS 300 BUILDS extension INSTALLS @services RUNS tests/operations/upgrade/run.sh)
suite(upgrade.reader SECONDS 1 INSTALLS @pytest RUNS ${pytest} tests/formats/reader_test.py)
suite(upgrade.guests SECONDS 48 BUILDS extension INSTALLS @services RUNS tests/operations/upgrade/guests.sh)

# The adapters for cpp-httplib and Beast conform and agree, and the two examples for Asio work.
suite(conformance.adapters SECONDS 11 BUILDS extension orders_server conformance_tests INSTALLS @protocol
  RUNS tests/conformance/run.sh adapters)
suite(boost SECONDS 19 BUILDS extension boost_tests RUNS env TEST_PROGRAM=boost_tests tests/integration/run.sh)

# A program can end while its Pool logs in over TLS. EXITS sets the number of runs.
suite(pool_exit SECONDS 67 BUILDS extension short_job INSTALLS @pytest
  RUNS ${pytest} tests/faults/pool_exit_test.py -k "not plugin")
suite(pool_exit.plugin SECONDS 4 BUILDS extension plugin_host INSTALLS @pytest
  RUNS ${pytest} tests/faults/pool_exit_test.py -k plugin)

# Each library keeps the conformance rules, replays the responses of each other library, and finishes its steps. Node,
# Python and Rails have the SQL-only installation here, to which their READMEs lead.
suite(stage SECONDS 73 BUILDS extension stage_service idempotency_protocol INSTALLS @protocol
  RUNS tests/conformance/stage/run.sh)
suite(node.express SECONDS 88 BUILDS extension INSTALLS @protocol RUNS env INSTALLATION=portable ${rules} express)
suite(python.flask SECONDS 76 BUILDS extension INSTALLS @protocol
  RUNS env INSTALLATION=portable ${rules} flask)
suite(rails.sql_only SECONDS 85 BUILDS extension INSTALLS @protocol @rails
  RUNS env INSTALLATION=portable ${rules} rails)
suite(go.rules SECONDS 48 BUILDS extension INSTALLS @protocol RUNS ${rules} go,go_atomic)
suite(java.rules SECONDS 130 BUILDS extension INSTALLS @protocol RUNS ${rules} java,spring_atomic)

# Retries also cross libraries, 1.11 and a change of the secret, and neither a dump nor the log has a token.
suite(across SECONDS 140 BUILDS extension stage_service idempotency_protocol INSTALLS @services
  RUNS tests/conformance/across/run.sh)
suite(across.portable SECONDS 110 BUILDS extension stage_service idempotency_protocol INSTALLS @services
  RUNS env INSTALLATION=portable tests/conformance/across/run.sh -k "not replays_test")

# No key has two effects while everything around it fails. HISTORIES_SECONDS makes each history longer.
math(EXPR limit "1800 + 60 * 0$ENV{HISTORIES_SECONDS}")
suite(histories SECONDS 180 LIMIT ${limit} BUILDS extension stage_service idempotency_protocol
  INSTALLS @services @adapters RUNS tests/histories/run.sh)

# Generated files are current, folders include only what they may, links work, and the rules for each file are kept.
suite(generated SECONDS 11 BUILDS extension idempotency idempotency-openapi INSTALLS @pytest @diagrams
  RUNS make --no-print-directory codegen-check)
suite(arch SECONDS 5 INSTALLS @pytest RUNS tests/static/arch.sh)
suite(docs SECONDS 1 INSTALLS @pytest RUNS tests/docs/pages.sh)
suite(docs.names SECONDS 1 INSTALLS @pytest RUNS ${pytest} tests/docs/links_test.py tests/docs/architecture_test.py tests/docs/manual_test.py)
suite(lint SECONDS 22 INSTALLS @pytest @linters RUNS tests/static/lint.sh)
suite(lint.portable SECONDS 9 INSTALLS @pytest @linters RUNS ${pytest} tests/static/portable_test.py)
