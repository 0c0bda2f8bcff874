"""The example on Spring Boot with Spring Security, installed as the README says."""
import base64
import contextlib
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import manual
import psycopg
import pytest
from client import Response
from java_services import BUILD, ROOT, Service, serving
from proxy import Fate
from rules.requests import FORM, upload
from trial import Trial, expect_fresh, expect_problem, expect_replay

EXAMPLE = ROOT / "client/java/example"
SIGNED_IN = [("Authorization", "Basic " + base64.b64encode(b"user:test").decode())]
AN_ORDER: dict[str, Any] = {"body": b'{"sku": "A"}'}
A_FORM: dict[str, Any] = {"content_type": FORM, "body": b"b=x%20y&a=%C3%A9"}


def an_upload(length: int) -> dict[str, Any]:
    return dict(zip(("content_type", "body"), upload("first", bytes(length))))


def run_example(label: str, folder: Path) -> None:
    """Runs the README's commands, except for the one that build.sh has run."""
    commands = manual.example(label).replace("~/pg_idempotency", str(ROOT))
    subprocess.run(["bash", "-ec", re.sub("mvn .* install", "", commands)], cwd=folder, check=True)


@pytest.fixture(name="built", scope="module")
def built_example(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("shop")
    shutil.copytree(EXAMPLE, folder, dirs_exist_ok=True, ignore=shutil.ignore_patterns("target"))
    shutil.copy(ROOT / "client/java/tests/MoreRoutes.java", folder / "src/main/java/shop")
    run_example("java-flyway", folder)
    maven = ["flock", str(Path.home() / ".m2/repository"), "mvn"]  # as in build.sh
    maven += ["--batch-mode", "--quiet", f"-Dmaven.repo.local={BUILD}/repository"]
    subprocess.run([*maven, "compile", "dependency:copy-dependencies"], cwd=folder, check=True)
    subprocess.run(["psql", "-c", "CREATE DATABASE flyway OWNER service"], check=True)
    return folder


def shop(
    built: Path, folder: Path, *properties: str, database: str = "flyway"
) -> contextlib.AbstractContextManager[Service]:
    classes = f"{built}/target/classes:{built}/target/dependency/*"
    usual = "server.port=0", "spring.security.user.password=test"
    # The proxy finds a statement by its text, which a prepared statement lacks.
    usual_of_pool = "spring.datasource.hikari.data-source-properties.prepareThreshold=0"
    arguments = [f"--{setting}" for setting in (*usual, usual_of_pool, *properties)]
    return serving(folder, "-cp", classes, "shop.Shop", *arguments, PGDATABASE=database)


@pytest.fixture(name="service", scope="module")
def running_shop(built: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Service]:
    properties = "idempotency.temporary-statuses=405", "idempotency.body-limit=1500KB"
    with shop(built, tmp_path_factory.mktemp("log"), *properties) as service:
        yield service


@pytest.fixture(name="t")
def trial(service: Service) -> Iterator[Trial]:
    with service.trial() as t:
        yield t


def post(t: Trial, route: str, **request: Any) -> Response:
    return t.post("", route, headers=SIGNED_IN, **request)


def value(query: str, database: str = "flyway") -> Any:
    with psycopg.connect(dbname=database) as connection:
        return connection.execute(query).fetchall()[0][0]


def what_arrives(response: Response) -> tuple[object, ...]:
    names = "Content-Type", "Location", "X-Frame-Options", "WWW-Authenticate"
    body = re.sub(rb'"timestamp":"[^"]*"', b"", response.body)
    return response.status, body, [response.header(name) for name in names]


def test_retry_gets_the_first_order(t: Trial) -> None:
    orders = value("SELECT count(*) FROM orders")
    first = post(t, "/orders", **AN_ORDER)
    expect_fresh(first)
    expect_replay(post(t, "/orders", **AN_ORDER), first)
    assert value("SELECT count(*) FROM orders") == orders + 1
    assert "Event[kind=replayed, action=POST /orders, status=201, detail=]" in t.log_lines()


def test_spring_security_comes_before_a_replay(t: Trial) -> None:
    expect_fresh(post(t, "/orders", **AN_ORDER))
    expect_fresh(t.post("", "/orders", **AN_ORDER), 401)


@pytest.mark.parametrize(
    ("route", "sent", "status", "is_replayed"),
    [
        ("/orders", {"body": b"{broken"}, 400, True),
        ("/missing", {}, 404, True),
        ("/orders", {"method": "PUT"}, 405, False),
        ("/forbidden", {}, 403, True),
        ("/unauthorized", {}, 401, False),
        ("/redirect", {}, 302, True),
        ("/upload", an_upload(1000), 200, True),
        ("/field?a=1", A_FORM, 200, True),
        ("/field", A_FORM | {"method": "PUT"}, 200, True),
        ("/form", A_FORM, 200, True),
        ("/form?page=1", A_FORM, 200, True),
    ],
)
def test_response_is_as_without_a_key(
    t: Trial, route: str, sent: dict[str, Any], status: int, is_replayed: bool
) -> None:
    plain, first, retry = (post(t, route, key=key, **sent) for key in ("", t.key, t.key))
    assert plain.status == status
    assert what_arrives(plain) == what_arrives(first) == what_arrives(retry)
    assert (first.is_replay, retry.is_replay) == (False, is_replayed)
    assert not any("unknown outcome" in line for line in t.log_lines())


def test_future_responds_as_without_a_key(t: Trial) -> None:
    plain, first, retry = (post(t, "/future", key=key) for key in ("", t.key, t.key))
    assert (plain.status, plain.body) == (200, b"later")
    assert what_arrives(first) == what_arrives(plain)
    expect_problem(retry, 409, "response_not_kept")


def test_upload_above_the_limit_of_spring_gets_413(t: Trial) -> None:
    for key in "", t.key:
        expect_fresh(post(t, "/upload", key=key, **an_upload(1_100_000)), 413)


def test_body_limit_is_a_property(t: Trial) -> None:
    expect_problem(post(t, "/orders", body=b" " * 1_600_000), 413, "content_too_large")


@pytest.mark.parametrize("route", ["/tokens", "/t%6Fkens", "/users/7/password"])
def test_secret_is_shown_once(t: Trial, route: str) -> None:
    assert post(t, route).json()["sku"] == "A"
    expect_problem(post(t, route), 409, "conflict")


def test_excluded_route_runs_again(t: Trial) -> None:
    assert post(t, "/webhooks/mail").json() != post(t, "/webhooks/mail").json()


def test_misspelt_property_stops_the_start(built: Path, tmp_path: Path) -> None:
    with pytest.raises(ChildProcessError, match="idempotency.one-time-secrets"):
        with shop(built, tmp_path, "idempotency.one-time-secrets=/tokens"):
            pass


def test_shutdown_waits_for_a_key_that_is_not_closed_yet(built: Path, tmp_path: Path) -> None:
    """This shop also has its functions from psql, and lives below a context path."""
    subprocess.run(["createdb", "shop"], check=True)
    run_example("java-install", tmp_path)
    subprocess.run(["psql", "shop", "-f", next(EXAMPLE.rglob("V1__*.sql"))], check=True)
    properties = "spring.flyway.enabled=false", "server.servlet.context-path=/shop"
    owner = f"spring.datasource.username={os.environ['PGUSER']}"
    with shop(built, tmp_path, *properties, owner, database="shop") as service:
        with service.trial() as t:
            service.proxy.once("idempotency_close(", Fate.LOSE_REQUEST, then_down=True)
            expect_fresh(post(t, "/shop/tokens"), 200)
            service.process.terminate()
            t.wait_until(lambda: "Background.finish" in service.threads(), "the wait for the key")
            service.proxy.come_back()
            service.process.wait()
    assert value("SELECT response_body ? 'one_time_secret' FROM idempotency_keys", "shop") is True
