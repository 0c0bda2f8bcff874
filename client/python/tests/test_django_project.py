"""Sessions, replicas and ASGI in a project of Django."""

import django.test
import pytest
from asgiref.sync import async_to_sync
from database import effects, fail_with, keyed_fingerprint, new_key, sql, stored_fingerprints
from database import stored_keys
from django.contrib.auth.models import User
from django.contrib.sessions.models import Session
from django.db import connection, connections, router
from services import Response

CART = Response(303, {"Location": "/cart"})


class Replicas:
    def db_for_read(self, model, **hints):
        return "other"


@pytest.fixture
def kind():
    return "django"


@pytest.fixture
def client():
    """A client that keeps its cookies, and whose session is in the database."""
    with connection.schema_editor() as editor:
        editor.create_model(Session)
    middleware = {"prepend": "django.contrib.sessions.middleware.SessionMiddleware"}
    with django.test.modify_settings(MIDDLEWARE=middleware):
        client = django.test.Client()
        client.session.save()
        yield client
    sql("DROP TABLE django_session")


def add_to_cart(context):
    context.request.session["items"] = context.request.session.get("items", 0) + 1


def test_double_click_changes_the_session_once(service, client):
    service.handle(lambda context: add_to_cart(context) or CART)
    form = {"idempotency_key": new_key()}
    assert [client.post(f"{service.path}/a", form).status_code for _ in range(2)] == [303, 303]
    assert client.session["items"] == 1


def test_second_click_changes_a_session_whose_first_cookie_was_lost(service):
    service.handle(lambda context: add_to_cart(context) or CART)
    form = {"idempotency_key": new_key()}
    middleware = {"prepend": "django.contrib.sessions.middleware.SessionMiddleware"}
    engine = "django.contrib.sessions.backends.signed_cookies"
    with django.test.modify_settings(MIDDLEWARE=middleware):
        with django.test.override_settings(SESSION_ENGINE=engine):
            for browser in django.test.Client(), django.test.Client():
                assert browser.post(f"{service.path}/a", form).status_code == 303
                assert browser.session.get("items") == 1


def test_retry_after_a_conflict_gets_the_session_as_it_was(service, client):
    @service.handle
    def handler(context):
        add_to_cart(context)
        if service.runs == 1:
            context.execute(fail_with("serialization_failure"))

    form = {"idempotency_key": new_key()}
    assert [client.post(f"{service.path}/a", form).status_code for _ in range(2)] == [503, 201]
    assert client.session["items"] == 1


def test_read_from_a_replica_after_a_write_gets_a_warning(service, caplog):
    @service.handle
    def handler(context):
        context.write("order")
        connections["other"].cursor().execute("SELECT name FROM effects")

    assert service.post().status == 201
    assert "PrimaryRouter" in caplog.text


@pytest.mark.parametrize("keyed, alias", [(True, "default"), (False, "other")])
def test_router_sends_the_reads_of_a_keyed_request_to_the_primary(service, keyed, alias):
    service.handle(lambda context: context.write(router.db_for_read(User)))
    routers = ["pg_idempotency.django.PrimaryRouter", Replicas()]
    with django.test.override_settings(DATABASE_ROUTERS=routers):
        assert (service.post(keyed).status, effects()) == (201, [alias])


def test_fingerprint_on_asgi_has_the_path_as_it_was_sent(service):
    service.handle(lambda context: context.write("order"))
    path = f"{service.path}/a%40b"
    scope = {
        "type": "http",
        "method": "POST",
        "path": f"{service.path}/a@b",
        "raw_path": path.encode(),
        "headers": [(b"idempotency-key", new_key().encode())],
    }

    async def post():
        await django.test.client.AsyncClientHandler(enforce_csrf_checks=False)(scope)

    async_to_sync(post)()
    (plain_hash,) = sql("SELECT encode(idempotency_fingerprint('POST', %s, ''), 'hex')", path)
    assert stored_fingerprints() == [keyed_fingerprint(plain_hash)]


def test_project_without_authentication_has_no_user(service, caplog):
    service.handle(lambda context: context.write("order"))
    with django.test.override_settings(MIDDLEWARE=["pg_idempotency.django.IdempotencyMiddleware"]):
        assert (service.post().status, effects(), stored_keys()) == (201, ["order"], 0)
    assert "anonymous" in caplog.text


def lock_sessions():
    return len(Session.objects.select_for_update())


def test_view_with_a_key_can_lock_rows_without_atomic(service, client):
    locked = []
    service.handle(lambda context: locked.append(lock_sessions()))
    assert (service.post(new_key()).status, locked) == (201, [1])


def test_step_can_lock_rows_without_atomic(service, client):
    locked = []
    service.handle_in_steps(
        lambda context: locked.append(context.request.idempotency.step("lock", lock_sessions))
    )
    assert (service.post(new_key()).status, locked) == (201, [1])
