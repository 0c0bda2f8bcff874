"""The example on Spring Boot with Spring Security."""

import contextlib
import os
import re
import secrets
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg
import pytest
from boot_example import ORDERS, SIGNED_IN, java_arguments
from client import Response
from java_services import JAVA, ROOT, Service, serving
from proxy import Fate
from rules.requests import FORM, upload
from sealing import Secret
from trial import Trial, expect_fresh, expect_problem, expect_replay, new_key

AN_ORDER: dict[str, Any] = {"body": b'{"sku": "A"}'}
A_FORM: dict[str, Any] = {"content_type": FORM, "body": b"b=x%20y&a=%C3%A9"}


def an_upload(length: int) -> dict[str, Any]:
    return dict(zip(("content_type", "body"), upload("first", bytes(length))))


@pytest.fixture(scope="module", autouse=True)
def database() -> None:
    owner = "dbname=shop user=service"
    subprocess.run(["createdb", "--owner=service", "shop"], check=True)
    subprocess.run([ROOT / "migrations/migrate", "portable", owner], check=True)
    subprocess.run(["psql", owner, "--file", ORDERS], check=True)


def shop(
    folder: Path, *properties: str, **environment: str
) -> contextlib.AbstractContextManager[Service]:
    # The proxy finds a statement by its text, which a prepared statement lacks.
    unprepared = "spring.datasource.hikari.data-source-properties.prepareThreshold=0"
    arguments = [f"--{setting}" for setting in (unprepared, *properties)]
    return serving(folder, *java_arguments(), *arguments, PGDATABASE="shop", **environment)


@pytest.fixture(name="service", scope="module")
def running_shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Service]:
    properties = "idempotency.temporary-statuses=405", "idempotency.body-limit=1500KB"
    with shop(tmp_path_factory.mktemp("log"), *properties) as service:
        yield service


@pytest.fixture(name="t")
def trial(service: Service) -> Iterator[Trial]:
    with service.trial() as t:
        yield t


def post(t: Trial, route: str, **request: Any) -> Response:
    return t.post("", route, headers=SIGNED_IN, **request)


def value(query: str) -> Any:
    with psycopg.connect(dbname="shop") as connection:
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


def test_failed_checkout_leaves_no_order_and_a_free_key(t: Trial) -> None:
    orders = value("SELECT count(*) FROM orders")
    expect_fresh(post(t, "/checkout", body=b'[{"sku": "A"}, null]'), 500)
    first = post(t, "/checkout", body=b'[{"sku": "A"}]')
    expect_fresh(first, 200)
    expect_replay(post(t, "/checkout", body=b'[{"sku": "A"}]'), first)
    assert value("SELECT count(*) FROM orders") == orders + 1


def test_consumer_keeps_the_isolation_level_of_its_outer_method(t: Trial) -> None:
    delivery = f"/consume?id={new_key()}"
    assert post(t, delivery, key="").json() == ["serializable"]
    assert post(t, delivery, key="").json() == []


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
        ("/field", A_FORM | {"method": "PUT", "body": b"a=1&without_value"}, 200, True),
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


def test_keys_follow_rotated_credentials(tmp_path: Path) -> None:
    with shop(tmp_path) as service, service.trial() as t:

        def takes_an_order() -> bool:
            return post(t, "/orders", key=new_key(), **AN_ORDER).status == 201

        t.wait_until(takes_an_order, "the start of both pools")
        t.execute("CREATE ROLE lease LOGIN IN ROLE service")
        expect_fresh(post(t, "/credentials?role=lease&password=first", key=""), 200)
        service.proxy.require_password("first")
        t.wait_until(takes_an_order, "an order with the new password")

        def changes_the_role() -> bool:
            """Hikari does not evict a session that the application's pool is just opening."""
            return post(t, "/credentials?role=service&password=first", key="").status == 200

        assert changes_the_role()
        t.execute("DROP ROLE lease")  # its sessions stay open, but have no privileges
        t.wait_until(lambda: changes_the_role() and takes_an_order(), "an order as the new role")


def test_handlers_follow_the_keys_after_a_switchover(service: Service, t: Trial) -> None:
    expect_fresh(post(t, "/orders", key=new_key(), **AN_ORDER))
    service.proxy.turn_read_only()
    t.wait_until(lambda: post(t, "/orders", **AN_ORDER).status != 503, "a claim")
    assert post(t, "/orders", **AN_ORDER).status == 201


def test_misspelt_property_stops_the_start(tmp_path: Path) -> None:
    with pytest.raises(ChildProcessError, match="idempotency.one-time-secrets"):
        with shop(tmp_path, "idempotency.one-time-secrets=/tokens"):
            pass


@pytest.mark.parametrize("secret", ["", f"{new_key()},hush-hush"], ids=["none", "short"])
def test_filter_does_not_start_without_a_secret(tmp_path: Path, secret: str) -> None:
    advice = "IDEMPOTENCY_SECRET.*option secret.*idempotency.secret.*same value.*rand -hex 32"
    with pytest.raises(ChildProcessError, match=advice) as failure:
        with shop(tmp_path, IDEMPOTENCY_SECRET=secret):
            pass
    assert "hush-hush" not in str(failure.value)


def test_placeholder_without_a_value_does_not_become_the_secret(tmp_path: Path) -> None:
    with pytest.raises(ChildProcessError, match="idempotency.secret has a placeholder"):
        with shop(tmp_path, "idempotency.secret=${A_VARIABLE_THAT_NOBODY_HAS_EVER_SET}"):
            pass


def test_messages_need_no_secret_if_the_filter_is_off(tmp_path: Path) -> None:
    with shop(tmp_path, "idempotency.enabled=false", IDEMPOTENCY_SECRET="") as service:
        with service.trial() as t:
            assert post(t, f"/consume?id={new_key()}", key="").json() == ["serializable"]


def test_application_without_a_web_server_needs_no_secret() -> None:
    # The example's rules for Spring Security need a web server, so they are never made.
    settings = "--spring.main.web-application-type=none", "--spring.main.lazy-initialization=true"
    command = [*JAVA, *java_arguments(), *settings, "--debug"]
    environment = os.environ | {"IDEMPOTENCY_SECRET": ""}
    log = subprocess.check_output(command, env=environment, text=True)
    assert "Started Shop" in log
    assert "IdempotencyAutoConfiguration:\n      Did not match" in log


@pytest.mark.parametrize("setting", ["idempotency.secret", "shop.secret"])
def test_property_and_option_win_over_the_variable(tmp_path: Path, setting: str) -> None:
    """The Options bean of OwnSecret.java takes shop.secret."""
    secret = secrets.token_hex(32)
    with shop(tmp_path, f"{setting}={secret}") as service, service.trial() as t:
        expect_fresh(post(t, "/orders", **AN_ORDER))
        assert not has_logged(t, secret)
        printed = post(t, "/properties", key="")
        assert (printed.status, secret in printed.body.decode()) == (200, False)
    stored = value(f"SELECT request_sha256 FROM idempotency_keys WHERE key = '{t.key}'")
    assert stored.startswith(Secret(secret).label)


def test_default_exception_resolvers_stay_without_boots_mvc(tmp_path: Path) -> None:
    package = "org.springframework.boot.webmvc.autoconfigure"
    excluded = f"{package}.WebMvcAutoConfiguration,{package}.error.ErrorMvcAutoConfiguration"
    with shop(tmp_path, f"spring.autoconfigure.exclude={excluded}") as service:
        with service.trial() as t:
            assert post(t, "/orders", key="", method="PUT").status == 405


def test_shutdown_waits_for_a_key_that_is_not_closed_yet(tmp_path: Path) -> None:
    """This shop also lives below a context path."""
    with shop(tmp_path, "server.servlet.context-path=/shop") as service:
        with service.trial() as t:
            service.proxy.once("idempotency_close(", Fate.LOSE_REQUEST, then_down=True)
            expect_fresh(post(t, "/shop/tokens"), 200)
            service.process.terminate()
            t.wait_until(lambda: "Background.finish" in service.threads(), "the wait for the key")
            service.proxy.come_back()
            service.process.wait()
    newest_key = "FROM idempotency_keys ORDER BY created_at DESC LIMIT 1"
    assert value(f"SELECT response_body ? 'one_time_secret' {newest_key}") is True


def has_logged(t: Trial, text: str) -> bool:
    return any(text in line for line in t.log_lines())


def test_usual_set_up_gets_no_warning(t: Trial) -> None:
    expect_fresh(post(t, "/orders", **AN_ORDER))
    assert not any("WARN" in line and "POST /orders" in line for line in t.log_lines())


class TestOwnSetUp:
    """The shop with OwnSetUp.java, whose own filter runs before the automatic one."""

    @pytest.fixture(name="service", scope="class")
    def running_shop(self, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Service]:
        with shop(tmp_path_factory.mktemp("log"), "spring.profiles.active=own") as service:
            yield service

    def test_two_filters_claim_the_key_once(self, t: Trial) -> None:
        first = post(t, "/orders", **AN_ORDER)
        expect_fresh(first)
        expect_replay(post(t, "/orders", **AN_ORDER), first)

    def test_own_filter_stores_no_secret(self, t: Trial) -> None:
        expect_fresh(post(t, "/tokens"), 200)
        expect_problem(post(t, "/tokens"), 409, "conflict")

    @pytest.mark.parametrize(
        "problem",
        [
            "has your own AtMostOnceFilter, which ignores idempotency.exclude,"
            " idempotency.key-required, idempotency.ttl.",
            "uses a routing DataSource",
            "runs in a transaction of an earlier filter",
        ],
    )
    def test_risk_is_logged(self, t: Trial, problem: str) -> None:
        expect_fresh(post(t, "/form"), 200)
        assert has_logged(t, f"POST /form {problem}")

    def test_identity_hash_is_not_taken_for_a_user(self, t: Trial) -> None:
        keys = value("SELECT count(*) FROM idempotency_keys")
        expect_fresh(post(t, "/orders", user="object", **AN_ORDER))
        assert value("SELECT count(*) FROM idempotency_keys") == keys
        assert has_logged(t, "Object.toString(), so it is not protected")

    def test_stable_text_keeps_its_keys(self, t: Trial) -> None:
        first = post(t, "/orders", user="Account[password=made-up-password]", **AN_ORDER)
        expect_replay(post(t, "/orders", user="record", **AN_ORDER), first)
        assert has_logged(t, "the toString() of an object")

    def test_text_of_a_user_stays_out_of_the_log(self, t: Trial) -> None:
        expect_fresh(post(t, "/broken", user="record"), 500)
        assert has_logged(t, "unknown outcome")
        assert not has_logged(t, "made-up-password")

    def test_application_makes_the_replayed_403(self, t: Trial) -> None:
        first = post(t, "/forbidden")
        assert (first.status, first.body) == (403, b"only for buyers")
        expect_replay(post(t, "/forbidden"), first)

    def test_oversized_upload_reaches_the_exception_handler(self, t: Trial) -> None:
        response = post(t, "/upload", **an_upload(1_100_000))
        assert (response.status, response.body) == (422, b"choose a smaller file")
        expect_fresh(post(t, "/upload", **an_upload(10)), 200)
