"""The services that python_packages.py measures. Each way to write a row is a function here."""
import os
from collections.abc import Callable
from typing import Any

INSERT = "INSERT INTO effects (note) VALUES ('bench')"
RESPONSE = {"id": 1, "version": 1, "sku": "A-1", "quantity": 2}
WAY = os.environ["WAY"]
HAS_KEYS = WAY.startswith("pg_idempotency")
IS_ATOMIC = not WAY.endswith("own commits")
urlpatterns: list[Any] = []


def sign_in(get_response: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """Authenticates in Django, for all ways."""
    from django.contrib.auth.models import User

    user = User(pk=1)

    def middleware(request: Any) -> Any:
        request.user = user
        return get_response(request)

    return middleware


def django_app() -> Any:
    from django.conf import settings
    from django.core.wsgi import get_wsgi_application
    from django.db import connection, transaction
    from django.http import JsonResponse
    from django.urls import path

    def create(request: Any) -> Any:
        with connection.cursor() as cursor:
            cursor.execute(INSERT)
        return JsonResponse(RESPONSE, status=201)

    ours = ["pg_idempotency.django.IdempotencyMiddleware"] if HAS_KEYS else []
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "CONN_MAX_AGE": None}
    settings.configure(
        ALLOWED_HOSTS=["*"],
        DATABASES={"default": database},
        IDEMPOTENCY_ATOMIC=IS_ATOMIC,
        INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes"],
        MIDDLEWARE=[f"{__name__}.sign_in", *ours],
        ROOT_URLCONF=__name__,
        SECRET_KEY="bench",
    )
    view = transaction.atomic(create) if WAY == "no key, in a transaction" else create
    urlpatterns.append(path("orders", view))
    return get_wsgi_application()


def fastapi_app() -> Any:
    from fastapi import FastAPI
    from sqlalchemy import text
    from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
    from sqlalchemy.orm import sessionmaker

    app = FastAPI()
    options = {"isolation_level": "AUTOCOMMIT"} if WAY == "no key" else {}
    engine = create_async_engine("postgresql+asyncpg://", pool_size=8, **options)
    sessions = sessionmaker(engine, class_=AsyncSession)
    if HAS_KEYS:
        from pg_idempotency.fastapi import idempotency

        sessions, app.router.route_class = idempotency(
            engine, principal=lambda request: 1, atomic=IS_ATOMIC
        )

    @app.post("/orders", status_code=201)
    async def create(order: dict[str, Any]) -> dict[str, Any]:
        async with sessions.begin() as session:
            await session.execute(text(INSERT))
        return RESPONSE

    return app
