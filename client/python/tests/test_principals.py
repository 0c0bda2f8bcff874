"""The result of principal(), and the row that a new user needs."""

import dataclasses
import sys
import types
import uuid

import fastapi
import pydantic
import pytest
from database import effects, new_key, sql, stored_keys
from django.contrib.auth.models import Group, User
from django.core.exceptions import PermissionDenied
from django.test import override_settings

ID = uuid.uuid4()


class ObjectId:
    def __str__(self):
        return "507f1f77bcf86cd799439011"


class Anonymous:
    is_authenticated = False

    def __str__(self):
        return "AnonymousUser"


def principals():
    return sql("SELECT principal_id::text FROM idempotency_keys")


@pytest.mark.parametrize("user", [0, "true", ObjectId()], ids=str)
def test_id_with_a_text_of_its_own_is_a_principal(start, kind, user, caplog):
    service = start(kind, principal=lambda request: user)
    service.handle(lambda context: context.write("order"))
    assert service.post().status == 201
    assert principals() == sql("SELECT idempotency_key('user', %s)::text", str(user))
    assert "lists its fields" not in caplog.text


@dataclasses.dataclass
class Account:
    token: str


class Claims(pydantic.BaseModel):
    token: str


@pytest.mark.parametrize("record", [Account, Claims, dict])
def test_record_keeps_its_keys_and_is_logged_without_its_text(start, kind, record, caplog):
    user = record(token="hush")
    service = start(kind, principal=lambda request: user)
    service.handle(lambda context: context.write("order"))
    assert service.post().status == 201
    assert principals() == sql("SELECT idempotency_key('user', %s)::text", str(user))
    assert "lists its fields" in caplog.text and "hush" not in caplog.text


@pytest.mark.parametrize("user", [object(), True, Anonymous()], ids=["address", "true", "nobody"])
def test_object_that_identifies_nobody_is_an_error(start, kind, user, caplog):
    service = start(kind, principal=lambda request: user)
    service.handle(lambda context: context.write("order"))
    assert (service.post().status, service.runs) == (500, 0)
    assert "Return the id of the user" in caplog.text


def test_false_means_no_user(start, kind):
    service = start(kind, principal=lambda request: False)
    service.handle(lambda context: context.write("order"))
    assert (service.post().status, effects(), stored_keys()) == (201, ["order"], 0)


class Blank:
    def __str__(self):
        return ""


@pytest.mark.parametrize("empty", ["", b"", Blank(), [], {}], ids=lambda one: type(one).__name__)
@pytest.mark.parametrize("tenant", [None, "shop"])
def test_empty_id_means_no_user_and_no_guest(start, kind, empty, tenant, caplog):
    service = start(kind, principal=lambda _: empty, guest=lambda _: empty, tenant=lambda _: tenant)
    service.handle(lambda context: context.write(f"order {service.runs}"))
    key = new_key()
    assert [service.post(key).status for _ in range(2)] == [201, 201]
    assert (service.runs, stored_keys(), len(caplog.records)) == (2, 0, 1)
    assert "To protect visitors" in caplog.text


def test_visitor_with_an_empty_user_id_can_be_a_guest(start, kind):
    service = start(kind, principal=lambda _: "", guest=lambda request: request.headers["Visitor"])
    service.handle(lambda context: context.write(f"order {service.runs}"))
    key = new_key()
    replays = [service.post(key, headers={"Visitor": name}).is_replay for name in "aba"]
    assert replays == [False, False, True]


def test_user_of_django_with_an_empty_primary_key_is_a_visitor(start, caplog):
    service = start("django", principal=None)
    service.handle(lambda context: None)
    with override_settings(IDEMPOTENCY_PRINCIPAL=lambda request: types.SimpleNamespace(pk="")):
        assert (service.post().status, stored_keys()) == (201, 0)
    assert "anonymous request" in caplog.text and "method guest" in caplog.text


def test_id_of_a_guest_does_not_reach_the_server_in_steps(server_log, start, kind):
    cookie = uuid.uuid4().hex
    service = start(kind, principal=lambda request: None, guest=lambda request: cookie)
    service.handle_in_steps(lambda context: context.step("a", lambda: context.write("order")))
    key = new_key()
    assert [service.post(key).is_replay for _ in range(2)] == [False, True]
    assert key in server_log() and cookie not in server_log()
    assert cookie not in str(sql("SELECT k::text FROM idempotency_keys k"))
    assert cookie not in str(sql("SELECT p::text FROM principals p")).replace("-", "")


def user_of_token(request):
    token = request.headers["Authorization"]
    if token == "expired":
        raise sys.modules["jwt"].InvalidTokenError
    if token == "revoked":
        raise PermissionDenied
    if token == "cache is down":
        raise ConnectionError
    return {"user": types.SimpleNamespace(pk=ID), "id": ID, "anonymous": None}[token]


@pytest.mark.parametrize(
    "setting", [user_of_token, f"{__name__}.user_of_token"], ids=["object", "path"]
)
@pytest.mark.parametrize(
    ("token", "status", "runs", "stored"),
    [
        ("user", 201, 1, [str(ID)]),
        ("id", 201, 1, [str(ID)]),
        ("anonymous", 201, 2, []),
        ("expired", 201, 2, []),
        ("revoked", 201, 2, []),
        ("cache is down", 500, 0, []),
    ],
)
def test_setting_of_django_names_the_principal(
    start, monkeypatch, setting, token, status, runs, stored
):
    # The package knows this library only by its name, and does not depend on it.
    monkeypatch.setitem(sys.modules, "jwt", types.SimpleNamespace(InvalidTokenError=LookupError))
    service, key = start("django", principal=None), new_key()
    service.handle(lambda context: context.write(f"order {service.runs}"))
    with override_settings(IDEMPOTENCY_PRINCIPAL=setting):
        responses = [service.post(key, headers={"Authorization": token}) for _ in range(2)]
    assert [response.status for response in responses] == [status, status]
    assert (service.runs, principals()) == (runs, stored)


@pytest.mark.parametrize("kind", ["django", "fastapi"])
def test_rows_of_two_models_get_one_warning_and_keep_their_keys(start, kind, caplog):
    def principal(request: fastapi.Request):
        return {"user": User, "group": Group}[request.headers["Model"]](id=1)

    service = start(kind, principal=None if kind == "django" else fastapi.Depends(principal))
    service.handle(lambda context: None)
    warnings = []
    with override_settings(IDEMPOTENCY_PRINCIPAL=principal):
        for model in ("user", "user", "group", "user", "group"):
            assert service.post(headers={"Model": model}).status == 201
            warnings.append(caplog.text.count("such as 'group:1'"))
    assert warnings == [0, 0, 1, 1, 1]
    assert set(principals()) == set(sql("SELECT idempotency_key('user', '1')::text"))
