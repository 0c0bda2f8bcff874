"""The services under test, and the proxy in front of them."""

import subprocess
import threading
from collections.abc import Iterator

import django_service
import pytest
import service
import werkzeug.serving
from harness import running_cluster
from tool import FLAG, ROOT, Proxy, sql


@pytest.fixture(scope="session", autouse=True)
def databases() -> Iterator[None]:
    with running_cluster() as cluster, pytest.MonkeyPatch.context() as patch:
        libpq = {"HOST": cluster.folder, "PORT": "5432", "USER": "postgres", "DATABASE": "postgres"}
        for name, value in libpq.items():
            patch.setenv(f"PG{name}", value)
        for command in (
            "psql -Xq -c 'CREATE DATABASE extension' -c 'CREATE DATABASE portable'",
            "migrations/migrate up dbname=extension migrations",
            "migrations/migrate portable dbname=portable --schema idempotency",
            "createuser service",
            """psql -Xq extension -c "SELECT FROM idempotency_grant('service')" """,
            """psql -Xq portable -c "SELECT FROM idempotency.idempotency_grant('service')" """,
        ):
            subprocess.run(command, shell=True, cwd=ROOT, check=True)
        yield


@pytest.fixture
def installation():
    return "extension"


@pytest.fixture
def serve(installation, monkeypatch):
    """Makes new tables. The function starts a WSGI application, and returns its address."""
    monkeypatch.setenv("PGDATABASE", installation)
    sql("DROP TABLE IF EXISTS orders, audit, job_queue, users, web_sessions, sessions, later")
    sql(service.TABLES)
    servers = []

    def serve(application):
        servers.append(werkzeug.serving.make_server("127.0.0.1", 0, application, threaded=True))
        threading.Thread(target=servers[-1].serve_forever, args=[0.01]).start()
        return f"http://127.0.0.1:{servers[-1].port}"

    yield serve
    for server in servers:
        server.shutdown()


@pytest.fixture
def app(serve, installation):
    app = service.create_app(f"postgresql+psycopg2://service@/{installation}")
    app.url = serve(app)
    yield app
    app.ended.set()


@pytest.fixture
def start(app):
    proxies = []

    def start(*options, url=app.url):
        proxies.append(Proxy([FLAG, *options, url]))
        return proxies[-1]

    yield start
    for proxy in proxies:
        if proxy.process.poll() is None:
            proxy.stop()


@pytest.fixture
def django_proxy(serve, start):
    return start("--json", url=serve(django_service.create_app()))
