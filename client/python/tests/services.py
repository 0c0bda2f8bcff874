"""The same small service in each framework. A test gives it a handler, and sends it requests.

A handler gets a Context. It returns a Response, or None for a 201. A service runs in one
transaction, unless a test passes atomic=False.
"""

import asyncio
import contextlib
import dataclasses
import itertools
import os
import threading
import types
from collections.abc import Iterator
from unittest import mock
from urllib.parse import unquote

import django
import django.db
import django.http
import django.test
import django.urls
import fastapi
import fastapi.responses
import flask
import sqlalchemy
from database import DATABASE, insert, new_key
from django.conf import settings
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.util import await_only, greenlet_spawn

import pg_idempotency.django
import pg_idempotency.fastapi
import pg_idempotency.flask

URL = f"postgresql+{os.environ.get('DRIVER', 'psycopg2')}://"
JSON = "application/json"
PATIENCE = 120  # seconds, after which a test that hangs fails
numbers = itertools.count()


@dataclasses.dataclass
class Response:
    status: int
    headers: dict = dataclasses.field(default_factory=dict)
    text: object = "{}"  # a handler can also give bytes, or a list of parts for a stream

    @property
    def is_replay(self):
        return "Idempotent-Replay" in self.headers


class Context:
    """The request of a handler, and its way to the database."""

    def __init__(self, service, request):
        self.request = request
        self.idempotency = request.idempotency
        self.on_commit = request.idempotency.on_commit
        self.execute = service.execute
        self.mark_effect = lambda: service.mark_effect(request.idempotency)
        self.step = lambda name, function: service.step(request.idempotency, name, function)

    def write(self, name):
        self.execute(insert(name))


def new_path():
    """It has no digit, because the log would then take it for an id."""
    return "/orders_" + str(next(numbers)).translate(str.maketrans("0123456789", "abcdefghij"))


class Service:
    """Each service has its own route, because warnings come once per route."""

    def __init__(self, principal=lambda request: "someone", path=None):
        self.principal = principal
        self.path = new_path() if path is None else path
        self.runs = 0

    def handle(self, handler):
        self.add_route(handler, lambda view: view)

    def handle_in_steps(self, handler):
        self.add_route(handler, pg_idempotency.in_steps)

    def run(self, handler, request):
        """Returns the arguments for a response of the framework."""
        self.runs += 1
        response = handler(Context(self, request)) or Response(201)
        content = iter(response.text) if isinstance(response.text, list) else response.text
        return content, response.status, {"Content-Type": JSON, **response.headers}

    def step(self, idempotency, name, function):
        return idempotency.step(name, function)

    def mark_effect(self, idempotency):
        idempotency.mark_effect()

    def post(self, key=True, body=b"{}", media_type=JSON, name="a", headers=None, method="POST"):
        """The key is a text, True for a new one, or False for none."""
        headers = {"Content-Type": media_type, **(headers or {})}
        if key:
            headers["Idempotency-Key"] = new_key() if key is True else key
        status, headers, content = self.send(method, f"{self.path}/{name}", headers, body)
        text = content.decode(errors="surrogateescape")
        return Response(status, {name.title(): value for name, value in headers}, text)


urlpatterns = []


class Middleware(pg_idempotency.django.IdempotencyMiddleware):
    def principal(self, request):
        principal = request.resolver_match.func.service.principal
        if principal is None:
            request.user = types.SimpleNamespace(pk=None, is_authenticated=False)
            return super().principal(request)
        return principal(request)


# A file that needs other settings has a fixture with override_settings.
settings.configure(
    ALLOWED_HOSTS=["*"],
    DATABASES={
        alias: {"ENGINE": "django.db.backends.postgresql", "NAME": DATABASE}
        for alias in ("default", "other")
    },
    IDEMPOTENCY_ATOMIC=True,
    INSTALLED_APPS=[
        "django.contrib.auth",
        "django.contrib.contenttypes",
        "django.contrib.sessions",
    ],
    LOGGING_CONFIG=None,
    MIDDLEWARE=[f"{__name__}.Middleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="tests",
)
django.setup()


class Django(Service):
    def __init__(self, principal=lambda request: "someone", path=None, **options):
        """The options are attributes of its middleware."""
        super().__init__(principal, path)
        for name in {"guest", "tenant", "routes"} & options.keys():
            if callable(options[name]):
                options[name] = staticmethod(options[name])
        self.attributes = options
        self._lock, self._patch, self._requests = threading.Lock(), contextlib.ExitStack(), 0

    def add_route(self, handler, decorate):
        def view(request, name):
            text, status, headers = self.run(handler, request)
            is_stream = isinstance(text, Iterator)
            kind = django.http.StreamingHttpResponse if is_stream else django.http.HttpResponse
            return kind(text, status=status, headers=headers)

        view.service = self
        urlpatterns.insert(0, django.urls.path(f"{self.path}/<name>"[1:], decorate(view)))
        django.urls.clear_url_caches()

    def execute(self, statement):
        with django.db.connection.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchone()[0] if cursor.description else None

    def send(self, method, path, headers, body):
        media_type = headers.pop("Content-Type")
        meta = {"HTTP_" + name.upper().replace("-", "_"): value for name, value in headers.items()}
        client = django.test.Client(raise_request_exception=False)
        with self.options():
            response = client.generic(method, path, body, media_type, **meta)
        if threading.current_thread() is not threading.main_thread():
            self.stop()
        return response.status_code, response.headers.items(), response.getvalue()

    @contextlib.contextmanager
    def options(self):
        """Concurrent requests share one patch, because each would undo the patch of another."""
        with self._lock:
            if self.attributes and self._requests == 0:
                self._patch.enter_context(
                    mock.patch.multiple(Middleware, create=True, **self.attributes)
                )
            self._requests += 1
        try:
            yield
        finally:
            with self._lock:
                self._requests -= 1
                if self._requests == 0:
                    self._patch.close()

    def stop(self):
        django.db.connections.close_all()


class Alchemy(Service):
    def __init__(
        self, principal=lambda request: "someone", engine_options=None, path=None, **options
    ):
        super().__init__(principal, path)
        self.install(engine_options or {}, {"atomic": True, **options})

    def execute(self, statement):
        with self.engine.begin() as connection:
            result = connection.exec_driver_sql(statement)
            return result.scalar() if result.returns_rows else None

    def session(self):
        return sqlalchemy.orm.Session(self.engine)

    def stop(self):
        self.engine.dispose()


class Flask(Alchemy):
    def install(self, engine_options, options):
        self.app = flask.Flask(__name__)
        url = engine_options.pop("url", URL)
        self.engine = sqlalchemy.create_engine(url, **engine_options)
        pg_idempotency.flask.idempotency(self.app, self.engine, self.principal, **options)

    def add_route(self, handler, decorate):
        view = decorate(lambda name: self.run(handler, flask.request))
        self.app.add_url_rule(f"{self.path}/<name>", "view", view, methods=["POST", "PUT"])

    def send(self, method, path, headers, body):
        response = self.app.test_client().open(path, method=method, headers=headers, data=body)
        return response.status_code, response.headers.items(), response.data


def fastapi_response(content, status, headers):
    is_stream = isinstance(content, Iterator)
    kind = fastapi.responses.StreamingResponse if is_stream else fastapi.Response
    return kind(content, status, headers)


class FastAPI(Alchemy):
    """A service whose endpoint is a plain function."""

    def install(self, engine_options, options):
        self.loop = asyncio.new_event_loop()
        self.thread = threading.Thread(target=self.loop.run_forever, daemon=True)
        self.thread.start()
        self.app = fastapi.FastAPI()
        self.Session, self.app.router.route_class = pg_idempotency.fastapi.idempotency(
            self.create_engine(engine_options), self.principal, **options
        )

    def create_engine(self, options):
        self.engine = sqlalchemy.create_engine(options.pop("url", URL), **options)
        return self.engine

    def add_route(self, handler, decorate):
        endpoint = decorate(self.endpoint_of(handler))
        self.app.add_api_route(self.path + "/{name}", endpoint, methods=["POST", "PUT"])

    def endpoint_of(self, handler):
        def endpoint(request: fastapi.Request):
            return fastapi_response(*self.run(handler, request))

        return endpoint

    def wait_for(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop).result(PATIENCE)

    def send(self, method, path, headers, body):
        return self.wait_for(self.call(method, path, headers, parts_of(body)))

    async def call(self, method, path, headers, parts):
        """Sends a request whose body is an asynchronous iterator."""
        scope = {
            "type": "http",
            "method": method,
            "path": unquote(path),
            "raw_path": path.encode(),
            "query_string": b"",
            "headers": [(name.lower().encode(), value.encode()) for name, value in headers.items()],
        }
        sent, has_ended = [], False

        async def receive():
            nonlocal has_ended
            async for part in parts:
                return {"type": "http.request", "body": part, "more_body": True}
            if has_ended:
                await asyncio.Event().wait()  # the client stays
            has_ended = True
            return {"type": "http.request", "body": b""}

        async def keep(message):
            sent.append(message)

        try:
            await self.app(scope, receive, keep)
        except Exception:  # Starlette raises the error again after its 500
            if sent[0]["status"] != 500:
                raise
        headers = [(name.decode(), value.decode()) for name, value in sent[0]["headers"]]
        return sent[0]["status"], headers, b"".join(part.get("body", b"") for part in sent[1:])

    async def finish_background_work(self):
        """As the shutdown of a server does."""
        while tasks := [one for one in asyncio.all_tasks() if one.get_name() == "pg_idempotency"]:
            await asyncio.wait(tasks)

    def stop(self):
        self.wait_for(self.finish_background_work())
        self.wait_for(greenlet_spawn(self.engine.dispose))
        self.loop.call_soon_threadsafe(self.loop.stop)
        self.thread.join()
        self.loop.close()


class AsyncFastAPI(FastAPI):
    """The endpoint is a coroutine. The handler waits in a greenlet, as an AsyncSession does."""

    def create_engine(self, options):
        arguments = {"host": os.environ["PGHOST"]}
        self.async_engine = create_async_engine(
            "postgresql+asyncpg://", connect_args=arguments, **options
        )
        self.engine = self.async_engine.sync_engine
        return self.async_engine

    def endpoint_of(self, handler):
        async def endpoint(request: fastapi.Request):
            return fastapi_response(*await greenlet_spawn(self.run, handler, request))

        return endpoint

    def step(self, idempotency, name, function):
        return await_only(idempotency.step(name, lambda: greenlet_spawn(function)))

    def mark_effect(self, idempotency):
        await_only(idempotency.mark_effect())


async def parts_of(body):
    for start in range(0, len(body), 2**16):
        yield body[start:][: 2**16]


SERVICES = {"django": Django, "flask": Flask, "fastapi": FastAPI, "fastapi-async": AsyncFastAPI}
WITH_SQLALCHEMY = ["flask", "fastapi", "fastapi-async"]
