"""Where the package finds its secrets, and what it does without one."""

import contextlib
import json

import django.test
import pytest
from database import effects, new_key, stored_fingerprints
from django.utils.functional import SimpleLazyObject

from pg_idempotency._store.sealing import Secret

OURS, OTHER = "o" * 32, "x" * 32
WITH_FRAMEWORK_SECRET = pytest.mark.parametrize("kind", ["django", "flask"])

pytestmark = pytest.mark.all_frameworks


@pytest.fixture(autouse=True)
def no_variable(monkeypatch):
    monkeypatch.delenv("IDEMPOTENCY_SECRET")


@pytest.fixture
def start_with(start, kind):
    """Starts a service with our option. Flask gets its own settings only afterwards."""

    def start_service(option=None, secret_key="", fallbacks=(), **options):
        if kind == "django":
            settings = {"SECRET_KEY": secret_key, "SECRET_KEY_FALLBACKS": fallbacks}
            stack.enter_context(
                django.test.override_settings(IDEMPOTENCY_SECRET=option, **settings)
            )
            service = start(kind, **options)
        else:
            service = start(kind, secret=option, **options)
        if kind == "flask":
            service.app.config.update(SECRET_KEY=secret_key, SECRET_KEY_FALLBACKS=fallbacks)
        service.handle(lambda context: context.write(f"order {len(effects())}"))
        return service

    with contextlib.ExitStack() as stack:
        yield start_service


def is_sealed_with(secret):
    labels = [fingerprint[:16] for fingerprint in stored_fingerprints()]
    return labels == [Secret(secret.encode()).label.hex()]


def advice_in(caplog):
    errors = [one.getMessage() for one in caplog.records if one.name == "pg_idempotency"]
    return [text for text in errors if "IDEMPOTENCY_SECRET" in text and "openssl rand" in text]


@pytest.mark.parametrize("atomic", [True, False])
def test_without_a_secret_a_key_fails_before_the_handler(start_with, atomic, caplog):
    service = start_with(atomic=atomic)
    assert (service.post().status, service.runs) == (500, 0)
    assert stored_fingerprints() == []
    assert "Correlation-Id" in advice_in(caplog)[-1]


def test_without_a_secret_the_start_logs_an_error_and_other_requests_work(start_with, caplog):
    assert start_with().post(key=False).status == 201
    assert len(advice_in(caplog)) == 1


def test_missing_key_gets_its_400_without_a_secret(start_with):
    service = start_with(routes={"/**": {"key_required": True}})
    assert (service.post(key=False).status, service.runs) == (400, 0)


@pytest.mark.parametrize("option", ["hunter2", f"{OURS},hunter2"])
def test_short_secret_is_never_skipped_or_logged(start_with, option, caplog, monkeypatch):
    monkeypatch.setenv("IDEMPOTENCY_SECRET", OTHER)
    service = start_with(option, secret_key="framework")
    assert (service.post().status, service.runs) == (500, 0)
    assert advice_in(caplog) and "hunter2" not in caplog.text and OURS not in caplog.text


def test_option_comes_first(start_with, monkeypatch, caplog):
    monkeypatch.setenv("IDEMPOTENCY_SECRET", OTHER)
    assert start_with(OURS, secret_key="framework").post().status == 201
    assert is_sealed_with(OURS) and not advice_in(caplog)


def test_option_can_be_a_list(start_with):
    assert start_with([OURS, OTHER]).post().status == 201
    assert is_sealed_with(OURS)


@pytest.mark.parametrize("option", [None, "", " , "])
def test_variable_stands_in_for_an_empty_option(start_with, option, monkeypatch):
    monkeypatch.setenv("IDEMPOTENCY_SECRET", f"{OURS},{OTHER}")
    assert start_with(option, secret_key="framework").post().status == 201
    assert is_sealed_with(OURS)


@WITH_FRAMEWORK_SECRET
@pytest.mark.parametrize(
    "secret_key",
    ["dév, v", "dév, v".encode(), SimpleLazyObject(lambda: "dév, v")],
    ids=["text", "bytes", "lazy"],
)
def test_secret_key_of_the_framework_is_enough(start_with, secret_key, caplog):
    service, key = start_with(secret_key=secret_key, fallbacks=["older"]), new_key()
    assert (service.post(key).status, service.post(key).is_replay) == (201, True)
    assert is_sealed_with("dév, v") and not advice_in(caplog)


@WITH_FRAMEWORK_SECRET
@pytest.mark.parametrize(
    "later",
    [{"secret_key": "new", "fallbacks": ["older", b"old"]}, {"option": OURS, "secret_key": "old"}],
    ids=["fallback", "our own secret"],
)
def test_key_replays_after_its_secret_has_moved_down_the_list(start_with, later):
    first, key = start_with(secret_key="old"), new_key()
    first.post(key)
    assert start_with(path=first.path, **later).post(key).is_replay
    assert effects() == ["order 0"]


@WITH_FRAMEWORK_SECRET
def test_new_secret_key_without_a_fallback_refuses_the_retry(start_with, caplog):
    first, key = start_with(secret_key="old"), new_key()
    first.post(key)
    retry = start_with(secret_key="new", path=first.path).post(key)
    assert (retry.status, json.loads(retry.text)["reason"]) == (409, "other_secret")
    assert effects() == ["order 0"] and Secret(b"old").label.hex() in caplog.text
