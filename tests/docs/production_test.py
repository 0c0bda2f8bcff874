"""Follows the manual's advice for production with the packages, as on a managed server.

tests/operations/setup runs the commands for the set-up, backups and the cleanup job.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import manual
import psycopg
import pytest
from flask_service import FLASK_SHOP, Service
from manual import example
from pg_idempotency._base.installation import script
from psycopg.errors import InsufficientPrivilege
from stock_server import ROOT, SUPERUSER, Server, Shop, stock_server

KEY = "6f1d2c3b-4a59-4e68-9b7a-0c1d2e3f4a5b"  # the UUIDv4 of the page
Start = Callable[..., Service]


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with stock_server() as started:
        yield started


@pytest.fixture
def bare_shop(server: Server, tmp_path: Path) -> Shop:
    """It has only the application's own tables."""
    shop = Shop(server, tmp_path)
    shop.create_administrator()
    shop.create_database("admin")
    shop.sql(
        "shop_owner", "CREATE TABLE public.ledger (entry text); GRANT ALL ON ledger TO shop_app"
    )
    return shop


@pytest.fixture
def shop(bare_shop: Shop) -> Shop:
    """It has the SQL-only installation, and the operators' roles."""
    install(bare_shop)
    grant_access(bare_shop)
    bare_shop.create_operators("admin")
    return bare_shop


@pytest.fixture
def start(bare_shop: Shop) -> Iterator[Start]:
    services: list[Service] = []

    def start_service(last_rule: str = "") -> Service:
        services.append(Service(bare_shop, last_rule))
        return services[-1]

    yield start_service
    for service in services:
        service.kill()


def install(shop: Shop) -> None:
    """Runs the SQL that the packages send, which is quicker than any of their commands."""
    shop.sql("shop_owner", script("idempotency"), autocommit=False)


def grant_access(shop: Shop) -> None:
    shop.sql("shop_owner", example("access"))


def is_usable(shop: Shop) -> bool:
    """Whether the service can use the installation, the SQL-only one, once it is granted access."""
    grant_access(shop)
    query = """SELECT idempotency.idempotency_version(),
        has_table_privilege('idempotency.idempotency_keys', 'INSERT')"""
    [(version, may_insert)] = shop.sql("shop_app", query)
    extensions = shop.sql("shop_app", "SELECT extname FROM pg_extension")
    return bool(version and may_insert) and extensions == [("plpgsql",)]


def ledger(shop: Shop) -> list[str]:
    return [entry for (entry,) in shop.sql("shop_app", "SELECT entry FROM ledger")]


def outcome(shop: Shop) -> str:
    [row] = shop.sql("support", example("production-lookup"))
    return str(row[0])


def open_cases(shop: Shop) -> int:
    [(cases, *_)] = shop.sql("monitor", example("production-open-cases"))
    return int(cases)


def settle(shop: Shop, statement: str) -> str:
    return shop.psql("on_call", f'{example("settle-choose")}\n{statement}')


def failover_settings() -> list[str]:
    return re.findall(r"`(\w+[=:][^`]+)`", example("failover-settings"))


# The page.


@pytest.mark.parametrize("setting", failover_settings())
def test_rules_about_failovers_run_with_each_setting(setting: str) -> None:
    """The services have shorter values, so that the rules are quick."""
    files = (ROOT / "tests/conformance/apps").glob("*/*.*")
    name = re.split("[=:]", setting)[0].encode()
    assert any(name in file.read_bytes() for file in files)


def test_page_defines_each_event_of_the_packages() -> None:
    defined = {kind for row in manual.rows("production-events") for kind in row[0].split(", ")}
    types = (ROOT / "client/node/src/index.d.ts").read_text()
    union = types.split("export interface Event {")[1].split(";")[0]
    assert defined == set(re.findall(r"'(\w+)'", union))


# Roles.


def test_service_has_no_access_until_it_is_granted(bare_shop: Shop) -> None:
    install(bare_shop)
    with pytest.raises(InsufficientPrivilege):
        keys(bare_shop)
    assert is_usable(bare_shop)


def test_update_keeps_access(shop: Shop) -> None:
    shop.shell("shop_owner", "migrations/migrate up 'host=localhost dbname=shop user=shop_owner'")
    assert keys(shop) == 0


def test_on_call_gets_the_reports_from_its_grant(shop: Shop) -> None:
    shop.sql("shop_owner", "REVOKE ALL ON FUNCTION idempotency.idempotency_open_cases FROM on_call")
    shop.sql("shop_owner", example("production-on-call-grant"))
    assert shop.sql("on_call", example("production-open-cases"))[0][0] == 0


def test_missing_grant_alerts_and_names_its_remedy(shop: Shop, start: Start) -> None:
    shop.sql("admin", "REVOKE ALL ON idempotency.idempotency_keys FROM shop_app")
    service = start()
    assert service.post("/refunds", KEY).status == 500
    grant = "SELECT idempotency.idempotency_grant('shop_app');"
    assert grant in service.log.read_text()
    shop.sql("admin", grant)
    assert service.post("/refunds", KEY).status == 201
    assert service.next_line().startswith("failed 500 ")


@pytest.mark.parametrize("role", ["support", "monitor"])
def test_staff_can_neither_read_responses_nor_change_keys(shop: Shop, role: str) -> None:
    ids = f"'{KEY}', '{KEY}'"
    for statement in (
        "SELECT response_body FROM idempotency.idempotency_keys",
        "DELETE FROM idempotency.idempotency_keys",
        f"SELECT idempotency.idempotency_find_request({ids})",
        f"SELECT idempotency.idempotency_release({ids})",
        f"SELECT idempotency.idempotency_resolve({ids}, 201)",
        example("production-open-cases") if role == "support" else example("production-lookup"),
    ):
        with pytest.raises(InsufficientPrivilege):
            shop.sql(role, statement)


def test_limits_for_failovers_leave_a_retry_time_to_wait(shop: Shop) -> None:
    shop.psql("admin", example("failover-limits"))
    query = """SELECT rolconnlimit > 0, current_setting('statement_timeout')::interval
          > idempotency.idempotency_setting('wait_timeout')::interval
        FROM pg_roles WHERE rolname = CURRENT_USER"""
    assert shop.sql("shop_app", query) == [(True, True)]


# Migrations. The projects for Django and Rails also run a test of their own.


def test_node_installs(bare_shop: Shop) -> None:
    shop = bare_shop
    shop.write("package.json", "{}")
    options = "--prefer-offline --no-audit --install-links"
    shop.shell("shop_owner", f"npm install {options} pg {ROOT}/client/node")
    shop.shell("shop_owner", example("node-check"))
    assert is_usable(shop)


def test_django_installs_and_passes_a_test_of_a_retry(bare_shop: Shop) -> None:
    shop = bare_shop
    shop.shell("shop_owner", "python3 -m django startproject shop .")
    shutil.copytree(ROOT / "tests/docs/django_shop", shop.folder / "shop", dirs_exist_ok=True)
    settings = (
        "DATABASES = {'default': {'ENGINE': 'django.db.backends.postgresql', 'NAME': 'shop'}}\n"
        "INSTALLED_APPS += ['shop']\n"
    )
    shop.write("shop/settings.py", settings + example("django-settings"), "a")
    shop.shell("shop_owner", "python3 manage.py makemigrations shop")
    shop.shell("shop_owner", "python3 " + example("django-migrate"))
    assert is_usable(shop)
    shop.sql(SUPERUSER, "ALTER ROLE shop_owner CREATEDB")  # for Django's test database
    assert "Ran 1 test" in shop.shell("shop_owner", "python3 manage.py test")


def test_rails_installs_and_passes_a_test_of_a_retry(bare_shop: Shop) -> None:
    shop = bare_shop
    options = "--minimal --skip-bundle --skip-git --skip-listen"
    shop.shell("shop_owner", f"rails new . --api --database postgresql {options}")
    gems = [f"gem '{name}', require: false\n" for name in ("activerecord", "pg", "railties")]
    shop.write("Gemfile", "".join(gems) + f"gem 'pg_idempotency', path: '{ROOT}/client/ruby'\n")
    shop.write(
        "config/database.yml",
        "development: {adapter: postgresql, database: shop}\n"
        "test: {adapter: postgresql, database: shop_test}\n",
    )
    command = "bin/rails runner 'PgIdempotency.install(ActiveRecord::Base.connection)'"
    shop.shell("shop_owner", f"bundle install --local; {command}")
    assert is_usable(shop)

    shop.sql(SUPERUSER, "ALTER ROLE shop_owner CREATEDB; DROP TABLE orders")  # Rails makes its own
    shop.shell("shop_owner", "bin/rails generate resource order sku quantity:integer")
    shop.write("app/controllers/orders_controller.rb", example("ruby-hello"))
    shop.write("test/retry_test.rb", (ROOT / "tests/docs/rails_retry_test.rb").read_text())
    setting = example("rails-fixtures") + " if Rails::VERSION::MAJOR >= 7"
    shop.write("config/environments/test.rb", f"Rails.application.configure {{ {setting} }}", "a")
    tests = "bin/rails db:create db:migrate; PARALLEL_WORKERS=1 bin/rails test"
    assert re.search("1 runs, .* 0 failures, 0 errors", shop.shell("shop_owner", tests))


@pytest.fixture
def alembic_shop(bare_shop: Shop) -> Shop:
    shop = bare_shop
    url = "sqlalchemy.url = postgresql+psycopg2://"
    shop.shell("shop_owner", "python3 -m alembic init db")
    shop.shell("shop_owner", f"sed -i 's|^sqlalchemy.url.*|{url}|' alembic.ini")
    header = "revision, down_revision = 'keys', None\n"
    shop.write("db/versions/keys.py", header + example("alembic-revision"))
    return shop


def test_alembic_installs(alembic_shop: Shop) -> None:
    command = "python3 -m " + example("alembic-upgrade")
    assert "Warning" not in alembic_shop.shell("shop_owner", command)
    assert is_usable(alembic_shop)


def test_alembic_prints_a_script_that_installs(alembic_shop: Shop) -> None:
    alembic_shop.shell("shop_owner", "python3 -m alembic upgrade head --sql >review.sql")
    alembic_shop.shell("shop_owner", "psql -X -v ON_ERROR_STOP=1 -f review.sql")
    assert is_usable(alembic_shop)


# Cleanup.


@pytest.fixture
def shop_with_expired_key(shop: Shop, start: Start) -> Shop:
    assert start().post("/refunds", KEY).status == 201
    shop.sql(
        "shop_app", "UPDATE idempotency.idempotency_keys SET expires_at = now() - interval '1 hour'"
    )
    return shop


def keys(shop: Shop) -> int:
    return len(shop.sql("shop_app", "SELECT key FROM idempotency.idempotency_keys"))


def test_job_with_sqlalchemy_needs_autocommit(shop_with_expired_key: Shop) -> None:
    shop = shop_with_expired_key
    job = (
        "from sqlalchemy import create_engine\n"
        "with create_engine('postgresql+psycopg2://', {}).begin() as connection:\n"
        "    connection.exec_driver_sql({!r})\n"
    )
    shop.write("job.py", job.format("", example("packages-cleanup")))
    assert "invalid transaction termination" in shop.shell("shop_cleaner", "python3 job.py", 1)
    assert keys(shop) == 1
    shop.write("job.py", job.format("isolation_level='AUTOCOMMIT'", example("packages-cleanup")))
    shop.shell("shop_cleaner", "python3 job.py")
    assert keys(shop) == 0


def test_cleanup_in_a_transaction_raises_a_documented_sqlstate(shop: Shop) -> None:
    with pytest.raises(psycopg.Error) as raised:
        shop.sql("shop_cleaner", example("packages-cleanup"), autocommit=False)
    assert re.search(
        f"{raised.value.sqlstate} .*idempotency_cleanup", manual.prose("docs/errors.md")
    )


# Alerts, tickets and cases.


@pytest.fixture
def failed_service(shop: Shop, start: Start) -> Service:
    """Its refund has raised an error after the first commit."""
    service = start()
    assert service.post("/refunds", KEY, fault="raise").status == 500
    return service


def test_failure_after_a_write_raises_both_alerts(shop: Shop, failed_service: Service) -> None:
    assert open_cases(shop) == 1
    assert failed_service.post("/refunds", KEY).status == 409
    assert failed_service.kill()[1:] == [
        "not_stored 500 None",
        "failed 500 outcome_unknown",
        "refused 409 outcome_unknown",
    ]


def test_log_names_the_user_of_a_listed_case(shop: Shop, failed_service: Service) -> None:
    [(principal_id, key, *_)] = shop.sql("on_call", example("settle-list"))
    assert f'principal_id {principal_id}, key {key}, user "42"' in failed_service.log.read_text()


def test_ticket_finds_a_request_only_for_its_own_sender(shop: Shop, start: Start) -> None:
    assert start().post("/refunds", KEY).status == 201
    assert outcome(shop) == "completed"
    for argument in ("tenant => 'acme'", "guest => true"):
        [row] = shop.sql("support", example("production-lookup").replace("')", f"', {argument})"))
        assert row[0] == "not_found"


def test_retry_of_a_released_case_runs(shop: Shop, failed_service: Service) -> None:
    shop.sql("shop_app", "DELETE FROM ledger")
    assert settle(shop, example("own-commits-release")) == "t"
    assert failed_service.post("/refunds", KEY) == (201, {"refund": 1}, False)
    assert (ledger(shop), open_cases(shop)) == (["refund", "receipt"], 0)


def test_wrong_response_can_be_corrected(shop: Shop, failed_service: Service) -> None:
    assert settle(shop, example("own-commits-resolve").replace("17", "16")) == "t"
    assert settle(shop, example("own-commits-resolve")) == "f"
    assert settle(shop, example("settle-reopen")) == "t"
    assert settle(shop, example("own-commits-resolve")) == "t"
    assert failed_service.post("/refunds", KEY) == (201, {"refund": 17}, True)


def test_case_can_outlive_a_weekend(shop: Shop, start: Start) -> None:
    shop.sql("shop_owner", example("production-keep-cases"))
    assert start().post("/refunds", KEY, fault="raise").status == 500
    shop.sql(
        "shop_app",
        "UPDATE idempotency.idempotency_keys SET expires_at = expires_at - interval '4 days'",
    )
    shop.sql("shop_cleaner", example("packages-cleanup"))
    assert outcome(shop) == "unknown"


# Your own tests.


def test_fixture_lets_a_second_run_pass(shop: Shop) -> None:
    shutil.copytree(FLASK_SHOP, shop.folder, dirs_exist_ok=True)
    tests = "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 python3 -m pytest retry_check.py"
    shop.shell("shop_app", tests)
    assert "1 failed" in shop.shell("shop_app", tests, status=1)
    shutil.copy(shop.folder / "forget_keys.py", shop.folder / "conftest.py")
    assert "1 passed" in shop.shell("shop_app", tests)
    shop.sql("shop_app", example("packages-forget-keys"))
    assert keys(shop) == 0


# Switching off.


def test_switch_ignores_stored_keys_until_it_is_removed(shop: Shop, start: Start) -> None:
    assert not start().post("/refunds", KEY).is_replay
    assert not start(example("packages-switch-off")).post("/refunds", KEY).is_replay
    assert start().post("/refunds", KEY).is_replay
    assert ledger(shop).count("refund") == 2


def test_steps_run_again_with_new_keys_when_switched_off(shop: Shop, start: Start) -> None:
    service = start(example("packages-switch-off"))
    first, retry = (service.post("/payments", KEY) for _ in range(2))
    assert (first.status, retry.status) == (201, 201)
    assert first.body["provider_key"] != retry.body["provider_key"]
    assert (ledger(shop), keys(shop)) == (["payment", "payment"], 0)


# The whole story.


def test_request_of_a_killed_service_is_seen_found_and_settled(shop: Shop, start: Start) -> None:
    service = start()
    client = service.send("/refunds", KEY, fault="hang")
    while service.next_line() != "between the commits":
        pass
    service.kill()
    with pytest.raises(ConnectionError):
        client.getresponse()
    assert (ledger(shop), outcome(shop), open_cases(shop)) == (["refund"], "in_progress", 0)

    # The alert comes without a retry, once the request no longer counts as running.
    shop.sql(
        "shop_app",
        "UPDATE idempotency.idempotency_keys SET created_at = created_at - interval '5 minutes'",
    )
    assert open_cases(shop) == 1
    assert outcome(shop) == "unknown"
    service = start()
    refusal = service.post("/refunds", KEY)
    assert (refusal.status, refusal.body["code"]) == (409, "outcome_unknown")

    assert settle(shop, example("own-commits-resolve")) == "t"
    assert service.post("/refunds", KEY) == (201, {"refund": 17}, True)
    assert (ledger(shop), outcome(shop), open_cases(shop)) == (["refund"], "settled", 0)
