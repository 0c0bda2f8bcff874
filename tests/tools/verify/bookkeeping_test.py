"""The setting bookkeeping_tables works behind the proxy, and a retry may repeat a listed row."""

import own_service
import pytest
from tool import sql, verdicts_of, warnings_of

PROTECTED = ("protected", ["own commits"])


def configure(installation, tables):
    schema = "idempotency" if installation == "portable" else "public"
    sql(f"SELECT {schema}.idempotency_configure('bookkeeping_tables', {tables})")


@pytest.fixture(params=["extension", "portable"])
def installation(request):
    return request.param


@pytest.fixture(autouse=True)
def listed_tables(serve, installation):
    sql("CREATE TABLE visits (note text) PARTITION BY LIST (note)")
    sql("CREATE TABLE other_visits PARTITION OF visits DEFAULT; GRANT ALL ON visits TO service")
    configure(installation, "'audit, public.visits'")
    yield
    configure(installation, "NULL")
    sql("DROP TABLE visits")


@pytest.fixture
def proxy(serve, start):
    return start("--json", url=serve(own_service.create_app()))


def test_retry_runs_after_a_failure_with_only_listed_rows(proxy):
    proxy.post("/audited-failure")
    assert (sql("SELECT count(*) FROM audit"), sql("SELECT count(*) FROM visits")) == (4, 2)


def test_other_row_beside_a_listed_one_still_marks(proxy):
    proxy.post("/audited-half-done")
    assert sql("SELECT count(*) FROM orders") == 1


def test_listed_row_is_no_fault_with_own_commits(proxy):
    verdicts = {
        "/audited-order": PROTECTED,
        "/audited-at-once": PROTECTED,
        "/marked-late": PROTECTED,  # its first row is on a connection that nobody watches
        "/audited-search": ("wrote nothing", []),
        "/counted-search": ("wrote nothing", []),
        "/audited-login": ("wrote nothing", []),
        "/new-user": ("ran twice", ["public.orders"]),
    }
    for path in verdicts:
        proxy.post(path)
    expected = [(f"POST {path}", *verdict) for path, verdict in verdicts.items()]
    assert sorted(proxy.verdicts()) == sorted(expected)


def test_listed_row_behind_an_error_still_warns_of_one_transaction(proxy):
    proxy.post("/audited-login")
    warning = ("POST /audited-login", "commit behind an error", ["public.audit"])
    assert warnings_of(proxy.report()) == [warning]


def test_listed_row_is_no_fault_beside_one_transaction(start):
    proxy = start("--json")
    proxy.post("/audited")
    report = proxy.report()
    assert (verdicts_of(report), warnings_of(report)) == ([("POST /audited", "protected", [])], [])


@pytest.mark.parametrize("name", ["elsewhere.audit", '"Audit"'])
def test_name_of_another_table_excuses_nothing(proxy, installation, name):
    configure(installation, f"'{name}'")
    proxy.post("/unwatched")
    assert proxy.verdicts() == [("POST /unwatched", "not marked", ["public.audit"])]


@pytest.mark.parametrize("installation", ["portable"])
def test_wrong_setting_does_not_fail_a_write_that_never_reads_it(start):
    sql("UPDATE idempotency.idempotency_settings SET value = 'audit log'")
    proxy = start("--json")
    proxy.post("/orders")
    assert proxy.verdicts() == [("POST /orders", "protected", [])]


@pytest.mark.parametrize("installation", ["portable"])
def test_database_without_the_setting_is_checked_as_before(start):
    rename = "ALTER FUNCTION idempotency.{} RENAME TO {}"
    sql(rename.format("idempotency_wrote_only", "missing"))
    try:
        proxy = start("--json")
        proxy.post("/audited")
    finally:
        sql(rename.format("missing", "idempotency_wrote_only"))
    assert proxy.verdicts() == [("POST /audited", "wrote outside", ["public.audit"])]
