"""Uses what version 1.3 added to the Python package, with the programs of its README.

Run by tests/released/run.sh. The databases shop and shop_django are empty.
"""
import functools
import http.server
import os
import pathlib
import socket
import threading
import uuid
from typing import Any, Callable

import django
import requests
import sqlalchemy
import uvicorn
from alembic.migration import MigrationContext
from alembic.operations import Operations
from django.conf import settings
from django.core.management import call_command
from django.db import connection
from django.http import JsonResponse
from django.test import Client, override_settings
from django.urls import re_path
from fastapi import Depends, FastAPI, Request
from pg_idempotency.fastapi import protect

README = (pathlib.Path(__file__).parent / "client/python/README.md").read_text()
REPLAYED, RAN_TWICE = ["201", "201 replay"], ["201", "201"]
engine = sqlalchemy.create_engine("postgresql:///shop")
urlpatterns: list[Any] = []


def run_block(text: str) -> dict[str, Any]:
    """Runs the block of the README that has this text, and returns its names."""
    blocks = [block.split("```")[0] for block in README.split("```python\n")[1:]]
    names: dict[str, Any] = {"__name__": "readme"}
    exec(next(block for block in blocks if text in block), names)
    return names


def value(statement: str) -> object:
    with engine.connect() as database:
        return database.exec_driver_sql(statement).scalar()


def new_key() -> str:
    return f"01890a5d-ac96-7{str(uuid.uuid4())[15:]}"


def twice(post: Callable[..., Any], *arguments: Any, **options: Any) -> list[str]:
    responses = [post(*arguments, **options), post(*arguments, **options)]
    return [
        f"{response.status_code}{' replay' if 'Idempotent-Replay' in response.headers else ''}"
        for response in responses
    ]


def serve(app: FastAPI) -> str:
    """Returns its URL. A request waits in the socket until the server has started."""
    listener = socket.create_server(("127.0.0.1", 0))
    server = uvicorn.Server(uvicorn.Config(app, log_level="warning"))
    threading.Thread(target=server.run, args=[[listener]], daemon=True).start()
    return f"http://127.0.0.1:{listener.getsockname()[1]}"


def the_revision_of_alembic_installs() -> None:
    with engine.begin() as database, Operations.context(MigrationContext.configure(database)):
        run_block("A revision of Alembic")["upgrade"]()
        database.exec_driver_sql("CREATE TABLE orders (sku text, quantity integer)")
        database.exec_driver_sql("CREATE TABLE payments (id uuid UNIQUE, amount int, charge text)")
    assert value("SELECT count(*) FROM idempotency.idempotency_keys") == 0


def protect_covers_an_application_of_fastapi() -> None:
    order, key = {"sku": "A-1", "quantity": 2}, {"Idempotency-Key": new_key()}
    url = serve(run_block("= protect(")["app"])
    assert twice(requests.post, f"{url}/orders", json=order, headers=key) == REPLAYED
    assert value("SELECT count(*) FROM orders") == 1


def protect_takes_dependencies_and_options() -> None:
    def current_user(request: Request) -> object:
        return request.headers.get("User")

    def current_tenant(request: Request) -> object:
        return request.headers.get("Tenant")

    app = FastAPI()
    sessions = protect(
        app,
        engine,
        principal=Depends(current_user),
        tenant=Depends(current_tenant),
        guest=lambda request: request.headers.get("Cart"),
        routes=run_block("IDEMPOTENCY_ROUTES")["IDEMPOTENCY_ROUTES"],
        header="X-Request-Key",
    )

    @app.post("/{path:path}", status_code=201)
    def create() -> object:
        with sessions.begin() as session:
            session.execute(sqlalchemy.text("INSERT INTO orders DEFAULT VALUES"))
        return {}

    url, key = serve(app), {"X-Request-Key": new_key()}
    for sender in {"User": "a"}, {"User": "a", "Tenant": "b"}, {"Cart": "a"}, {"Cart": "b"}:
        assert twice(requests.post, f"{url}/orders", headers={**key, **sender}) == REPLAYED
    assert twice(requests.post, f"{url}/webhooks/a", headers={**key, "User": "a"}) == RAN_TWICE


class Provider(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b'{"id": "ch_1"}')


def the_payment_in_flask_runs_in_steps() -> None:
    provider = http.server.HTTPServer(("127.0.0.1", 0), Provider)
    threading.Thread(target=provider.serve_forever, daemon=True).start()
    os.environ["PROVIDER"] = f"http://127.0.0.1:{provider.server_port}"
    client, key = run_block("@in_steps")["app"].test_client(), {"Idempotency-Key": new_key()}
    assert twice(client.post, "/payments", json={"amount": 5}, headers=key) == REPLAYED
    assert value("SELECT string_agg(charge, ' ') FROM payments") == "ch_1"


def the_app_of_django_installs() -> None:
    settings.configure(
        ALLOWED_HOSTS=["testserver"],
        DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "shop_django"}},
        DATABASE_ROUTERS=["pg_idempotency.django.PrimaryRouter"],
        IDEMPOTENCY_ROUTES=run_block("IDEMPOTENCY_ROUTES")["IDEMPOTENCY_ROUTES"],
        IDEMPOTENCY_SCHEMA="keys",
        INSTALLED_APPS=["pg_idempotency"],
        MIDDLEWARE=["pg_idempotency.django.IdempotencyMiddleware"],
        ROOT_URLCONF=__name__,
        SECRET_KEY="secret",
    )
    django.setup()
    call_command("migrate", verbosity=0)
    with connection.cursor() as cursor:
        cursor.execute("CREATE TABLE orders (); SELECT FROM keys.idempotency_keys")


def create_order(request: Any) -> JsonResponse:
    with connection.cursor() as cursor:
        cursor.execute("INSERT INTO orders DEFAULT VALUES")
    return JsonResponse({}, status=201)


def django_has_the_decorator_and_rules() -> None:
    from pg_idempotency.django import idempotent

    def require_api_key(view: Callable[[Any], Any]) -> Callable[[Any], Any]:
        @functools.wraps(view)
        def checked(request: Any) -> Any:
            request.project = "a"
            return view(request)

        return checked

    view = idempotent(principal=lambda request: request.project)(create_order)
    urlpatterns.append(re_path("^(?:orders|tokens|webhooks)", require_api_key(view)))
    post = functools.partial(Client().post, content_type="application/json")
    assert twice(post, "/orders", HTTP_IDEMPOTENCY_KEY=new_key()) == REPLAYED
    assert twice(post, "/webhooks/stripe", HTTP_IDEMPOTENCY_KEY=new_key()) == RAN_TWICE
    assert twice(post, "/tokens", HTTP_IDEMPOTENCY_KEY=new_key()) == ["201", "409 replay"]
    assert post("/orders/7/payments").status_code == 400


def a_subclass_of_the_middleware_has_guests_and_tenants() -> None:
    from pg_idempotency.django import IdempotencyMiddleware

    class Middleware(IdempotencyMiddleware):
        header = "X-Request-Key"
        routes = {"POST /carts": {"key_required": True, "single_attempt": True}}

        def principal(self, request: Any) -> object:
            return request.headers.get("User")

        def guest(self, request: Any) -> object:
            return request.headers.get("Cart")

        def tenant(self, request: Any) -> object:
            return request.headers.get("Tenant")

    globals()["Middleware"] = Middleware
    urlpatterns.append(re_path("^carts", create_order))
    with override_settings(MIDDLEWARE=[f"{__name__}.Middleware"]):
        post = functools.partial(Client().post, "/carts", content_type="application/json")
        key = new_key()
        for sender in {"HTTP_USER": "a"}, {"HTTP_USER": "a", "HTTP_TENANT": "b"}, {"HTTP_CART": "a"}:
            assert twice(post, HTTP_X_REQUEST_KEY=key, **sender) == REPLAYED
        assert post(HTTP_USER="a").status_code == 400


the_revision_of_alembic_installs()
protect_covers_an_application_of_fastapi()
protect_takes_dependencies_and_options()
the_payment_in_flask_runs_in_steps()
the_app_of_django_installs()
django_has_the_decorator_and_rules()
a_subclass_of_the_middleware_has_guests_and_tenants()
