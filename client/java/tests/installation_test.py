"""Installs and updates as the README says, on a stock server and without a superuser."""

import contextlib
import json
import os
import re
import shutil
import socket
import subprocess
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import manual
import psycopg
import pytest
from boot_example import ORDERS, RESOURCES, SIGNED_IN, java_arguments
from excerpt import excerpt
from harness import running_cluster
from java_services import ROOT, running

CHANGESET = "client/java/example/liquibase.yaml"
COMMANDS = {
    "flyway": manual.example("java-flyway"),
    "liquibase": excerpt(CHANGESET, "~/pg_idempotency"),
    "migrate": "~/pg_idempotency/migrations/migrate portable"
    " 'host=localhost dbname=shop user=shop_owner' --schema idempotency",
}


@pytest.fixture(autouse=True)
def stock_server(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = str(probe.getsockname()[1])
    for name in "PGHOST", "PGUSER", "PGDATABASE", "IDEMPOTENCY_SECRET":
        monkeypatch.delenv(name)
    monkeypatch.setenv("PGPORT", port)
    with running_cluster(stock_port=port) as cluster:
        monkeypatch.setenv("STOCK_CLUSTER", cluster.folder)
        monkeypatch.setenv("PGPASSFILE", f"{cluster.folder}/pgpass")
        subprocess.run([ROOT / "tests/conformance/apps/stock_shop.sh"], check=True)
        yield


class Project:
    """A reader's application with its migration tool, and our checkout in the home folder."""

    def __init__(self, home: Path, tool: str) -> None:
        self.home = home
        self.tool = tool
        command = f"{manual.example('java-secret')}\nprintenv IDEMPOTENCY_SECRET"
        self.secret = subprocess.check_output(["bash", "-ec", command], text=True)
        self.resources = home / "src/main/resources"
        shutil.copytree(RESOURCES, self.resources, ignore=shutil.ignore_patterns("R__*"))
        for folder in "migrations", "sql":
            shutil.copytree(ROOT / folder, home / "pg_idempotency" / folder)
        if tool == "flyway":
            self.append("application.properties", manual.example("java-flyway-role"))
        if tool == "liquibase":
            self.append("application.properties", excerpt(CHANGESET, "spring.liquibase.user"))
            self.append("db/changelog/db.changelog-master.yaml", (ROOT / CHANGESET).read_text())

    def append(self, resource: str, text: str) -> None:
        path = self.resources / resource
        path.parent.mkdir(exist_ok=True)
        with path.open("a") as file:
            file.write(text)

    def update_checkout(self, version: str) -> None:
        script = self.home / "pg_idempotency/migrations/installation.sh"
        script.write_text(re.sub("(?m)^version=.*", f"version={version}", script.read_text()))

    @contextlib.contextmanager
    def deployed(self) -> Iterator[int]:
        """Runs the tool's command, starts the application, and yields its port."""
        command = ["bash", "-ec", COMMANDS[self.tool]]
        subprocess.run(command, cwd=self.home, env={**os.environ, "HOME": self.home}, check=True)
        with running(
            self.home / "log",
            *java_arguments(self.resources, self.tool),
            IDEMPOTENCY_SECRET=self.secret,
            PGUSER="shop_app",
            PGPASSWORD="change-me",
            MIGRATIONS_PASSWORD="change-me",
            LIQUIBASE_ANALYTICS_ENABLED="false",  # or it reports each run to its makers
        ) as (_, port):
            yield port


def connect(role: str) -> psycopg.Connection[Any]:
    return psycopg.connect(host="localhost", dbname="shop", user=role)


def value(query: str) -> Any:
    with connect("shop_app") as connection:
        return connection.execute(query).fetchall()[0][0]


def prepare_orders(tool: str) -> None:
    """This is the application's own table, for which the example has only a Flyway migration."""
    with connect("shop_owner") as connection:
        if tool != "flyway":
            connection.execute(ORDERS.read_bytes())
        connection.execute("GRANT ALL ON orders, orders_id_seq TO shop_app")


def place_order(port: int, key: str) -> int:
    """Returns the id of the order."""
    headers = {**dict(SIGNED_IN), "Content-Type": "application/json", "Idempotency-Key": key}
    request = urllib.request.Request(f"http://127.0.0.1:{port}/orders", b'{"sku": "A"}', headers)
    with urllib.request.urlopen(request) as response:
        return json.load(response)["id"]


@pytest.mark.parametrize("tool", ["flyway", "liquibase", "migrate"])
def test_retry_is_replayed_before_and_after_an_update(tool: str, tmp_path: Path) -> None:
    project = Project(tmp_path, tool)
    with project.deployed() as port:
        prepare_orders(tool)
        subprocess.run(["bash", "-ec", manual.example("java-grant")], check=True)
        assert [place_order(port, "first"), place_order(port, "first")] == [1, 1]
    assert value("SELECT count(*) FROM idempotency.idempotency_keys") == 1
    assert value("SELECT count(*) FROM pg_proc WHERE pronamespace = 'public'::regnamespace") == 0

    project.update_checkout("99.0")
    with project.deployed() as port:
        assert value("SELECT idempotency.idempotency_version()") == "99.0"
        assert place_order(port, "first") == 1
        assert value("SELECT count(*) FROM orders") == 1
        assert place_order(port, "second") == 2
