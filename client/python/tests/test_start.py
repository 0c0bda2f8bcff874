"""The options that a new user has to choose, and the warnings at the start."""

import json

import django.test
import fastapi
import flask
import pytest
import sqlalchemy
from django.conf import settings
from services import URL
from sqlalchemy.ext.asyncio import create_async_engine
from test_warnings import warnings_in

import pg_idempotency.django
import pg_idempotency.fastapi
import pg_idempotency.flask
import pg_idempotency._base.log

WAYS = ["django", "flask", "protect", "route class"]
ONE_ATOMIC_ROUTE = {"POST /orders": {"atomic": True}}


@pytest.fixture(autouse=True)
def no_warnings_of_the_start(monkeypatch):
    """Replaces the fixture that hides them."""
    monkeypatch.setattr(pg_idempotency._base.log, "_warned", {})


def install(way, is_async=True, **options):
    if way == "django":
        named = {f"IDEMPOTENCY_{name.upper()}": value for name, value in options.items()}
        with django.test.override_settings(**named):
            assert hasattr(settings, "IDEMPOTENCY_ATOMIC") == ("atomic" in options)
            pg_idempotency.django.IdempotencyMiddleware(str)
        return
    options = {"transaction_without_key": False, **options}
    engine = sqlalchemy.create_engine(URL)
    if way == "flask":
        pg_idempotency.flask.idempotency(flask.Flask(__name__), engine, str, **options)
        return
    engine = create_async_engine("postgresql+asyncpg://") if is_async else engine
    if way == "protect":
        pg_idempotency.fastapi.protect(fastapi.FastAPI(), engine, str, **options)
    else:
        pg_idempotency.fastapi.idempotency(engine, str, **options)


@pytest.mark.all_frameworks
@pytest.mark.parametrize("way", WAYS)
def test_one_transaction_gets_one_warning_until_the_user_has_chosen(way, caplog):
    install(way, atomic=True)
    install(way, atomic=False, routes=ONE_ATOMIC_ROUTE)
    assert warnings_in(caplog) == []
    install(way)
    install(way)
    (line,) = warnings_in(caplog)
    option = "IDEMPOTENCY_ATOMIC = " if way == "django" else "atomic="
    assert "failed logins" in line and f"{option}False" in line and f"{option}True" in line


def test_attribute_of_the_middleware_is_a_choice(caplog):
    type("Chosen", (pg_idempotency.django.IdempotencyMiddleware,), {"atomic": True})(str)
    assert warnings_in(caplog) == []


@pytest.mark.parametrize("way", ["protect", "route class"])
@pytest.mark.parametrize(
    "options, count",
    [
        ({"atomic": True}, 1),
        ({"atomic": False, "routes": ONE_ATOMIC_ROUTE}, 1),
        ({"atomic": False, "routes": {"/orders": {"ttl": "1 day"}}}, 0),
    ],
)
def test_synchronous_engine_with_one_transaction_gets_a_warning(way, options, count, caplog):
    install(way, is_async=False, **options)
    assert ["async def" in line for line in warnings_in(caplog)] == [True] * count


def test_synchronous_engine_gets_its_warning_when_a_function_chooses_one_transaction(start, caplog):
    service = start("fastapi", atomic=False, routes=lambda request: {"atomic": True})
    service.handle(lambda context: context.write("order"))
    assert warnings_in(caplog) == []
    assert service.post().status == 201
    assert ["async def" in line for line in warnings_in(caplog)] == [True]


@pytest.mark.parametrize("choice", [True, False, None])
@pytest.mark.parametrize("rules", [{"atomic": True}, {"atomic": False, "routes": ONE_ATOMIC_ROUTE}])
@pytest.mark.parametrize("way", ["flask", "route class"])
@pytest.mark.all_frameworks
def test_transaction_without_a_key_gets_a_warning_unless_it_is_chosen(way, rules, choice, caplog):
    def install_with(**options):
        if way == "flask":
            engine = sqlalchemy.create_engine(URL)
            pg_idempotency.flask.idempotency(flask.Flask(__name__), engine, str, **options)
        else:
            engine = create_async_engine("postgresql+asyncpg://")
            pg_idempotency.fastapi.idempotency(engine, str, **options)

    install_with(transaction_without_key=choice, **rules)
    install_with(atomic=False)
    assert warnings_in(caplog) == []
    install_with(**rules)
    install_with(**rules)
    (line,) = warnings_in(caplog)
    assert "failed logins" in line and "transaction_without_key=False" in line


@pytest.mark.all_frameworks
@pytest.mark.parametrize("way", WAYS)
def test_unknown_format_of_keys_fails_at_the_start(way):
    with pytest.raises(ValueError, match="'uuidv7', 'uuid' or 'text'"):
        install(way, key_format="uuid4")


def test_setting_of_django_chooses_the_format_of_keys(start):
    service = start("django")
    service.handle(lambda context: context.write("order"))
    with django.test.override_settings(IDEMPOTENCY_KEY_FORMAT="text"):
        assert service.post("order-1").status == 201


@pytest.mark.parametrize("key_format, count", [(None, 1), ("uuid", 1), ("text", 0)])
def test_log_names_the_option_if_another_format_could_help(start, kind, key_format, count, caplog):
    service = start(kind, key_format=key_format)
    service.handle(lambda context: None)
    for _ in range(2):
        assert json.loads(service.post("a" * 256).text)["errors"][0]["code"] == "invalid_format"
    lines = [line for line in warnings_in(caplog) if service.path in line]
    assert ["key_format='text'" in line for line in lines] == [True] * count
