"""The defaults, and the errors and warnings at the start."""

import json

import django.test
import fastapi
import flask
import pytest
import sqlalchemy
from database import effects
from django.conf import settings
from services import URL, Response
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
            pg_idempotency.django.IdempotencyMiddleware(str)
        return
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
def test_defaults_get_no_warning(way, caplog):
    install(way, is_async=False)
    assert warnings_in(caplog) == []


def test_django_has_own_commits_without_its_setting(start):
    service = start("django")
    service.handle(lambda context: context.write("failed login") or Response(401))
    with django.test.override_settings():
        del settings.IDEMPOTENCY_ATOMIC
        assert (service.post().status, effects()) == (401, ["failed login"])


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


@pytest.mark.all_frameworks
@pytest.mark.parametrize("way", ["flask", "protect", "route class"])
def test_transaction_without_a_key_is_refused_with_the_remedy(way):
    install(way, transaction_without_key=False)
    with pytest.raises(ValueError, match="Remove the option.*transaction of its own"):
        install(way, transaction_without_key=True)


@pytest.mark.all_frameworks
@pytest.mark.parametrize("way", WAYS)
def test_unknown_format_of_keys_fails_at_the_start(way):
    with pytest.raises(ValueError, match="'uuidv7', 'uuid' or 'text'"):
        install(way, key_format="uuid4")


def test_setting_of_django_chooses_the_format_of_keys(start):
    service = start("django")
    service.handle(lambda context: context.write("order"))
    with django.test.override_settings(IDEMPOTENCY_KEY_FORMAT="uuid"):
        assert service.post("order-1").status == 400


def test_any_text_is_a_key_by_default(service):
    service.handle(lambda context: context.write("order"))
    assert [service.post("order-1").is_replay for _ in range(2)] == [False, True]


@pytest.mark.parametrize("key_format, count", [(None, 0), ("uuid", 1), ("text", 0)])
def test_log_names_the_option_if_another_format_could_help(start, kind, key_format, count, caplog):
    service = start(kind, key_format=key_format)
    service.handle(lambda context: None)
    for _ in range(2):
        assert json.loads(service.post("a" * 256).text)["errors"][0]["code"] == "invalid_format"
    lines = [line for line in warnings_in(caplog) if service.path in line]
    assert ["key_format='text'" in line for line in lines] == [True] * count
