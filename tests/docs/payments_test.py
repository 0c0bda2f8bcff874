"""Uses client/examples/payments.cpp as a client would, with a provider that can kill it."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

import manual
import pytest
from http_servers_test import (
    EXAMPLES,
    Build,
    Database,
    Program,
    Service,
    build,
    count,
    database,
    host,
    key,
    library_flags,
    serving,
)

__all__ = ["build", "database", "host", "key", "library_flags"]  # fixtures


@dataclass
class Provider:
    """Charges once for each key, unless its status is another than 200."""

    status: int = 200
    after_charge: Callable[[], None] = lambda: None
    charges: set[str] = field(default_factory=set)


@pytest.fixture
def provider(monkeypatch: pytest.MonkeyPatch) -> Iterator[Provider]:
    state = Provider()

    class Charges(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"]))
            if state.status == 200:
                state.charges.add(self.headers["Idempotency-Key"])
                state.after_charge()
            self.send_response(state.status)
            self.end_headers()
            self.wfile.write(b"ch_1")

    with HTTPServer(("127.0.0.1", 0), Charges) as server:
        monkeypatch.setenv("PROVIDER", f"http://127.0.0.1:{server.server_port}")
        Thread(target=server.serve_forever).start()
        yield state
        server.shutdown()


@pytest.fixture
def program(build: Build, database: Database, provider: Provider) -> Program:
    database.execute("DROP TABLE IF EXISTS payments, accounts, audit")
    database.execute("TRUNCATE idempotency_keys")
    for table in re.findall("CREATE TABLE .*;", (EXAMPLES / "payments.cpp").read_text()):
        database.execute(table.encode())
    database.execute("INSERT INTO accounts VALUES ('ann', 100), ('shop', 0)")
    return build("payments.cpp")


@pytest.fixture
def service(program: Program, host: str) -> Iterator[Service]:
    with serving(program, host) as started:
        yield started


def unfinished(database: Database) -> list[tuple[str, list[str]]]:
    query = manual.example("unfinished-requests").replace("idempotency.", "")
    return [(row[2], row[4]) for row in database.execute(query.encode())]


def test_payment_that_is_killed_after_the_charge_is_listed_until_its_retry(
    program: Program, host: str, provider: Provider, database: Database, key: str
) -> None:
    with serving(program, host) as killed, pytest.raises(ConnectionError):
        provider.after_charge = killed.process.kill
        killed.send(key, "500", "POST /payments")
    assert (len(provider.charges), count(database, "payments WHERE charge IS NULL")) == (1, 1)
    assert unfinished(database) == [("payments.create", ["reserve"])]

    with serving(program, host) as restarted:
        retry = restarted.send(key, "500", "POST /payments")
    assert (retry.status, retry.headers["location"]) == (201, "/payments/1")
    assert (len(provider.charges), count(database, "payments WHERE charge = 'ch_1'")) == (1, 1)
    assert unfinished(database) == []


def test_refused_transfer_is_audited_once_and_stays_refused_after_a_top_up(
    service: Service, database: Database, key: str
) -> None:
    first = service.send(key, "500", "POST /transfers")
    database.execute("UPDATE accounts SET cents = 1000 WHERE name = 'ann'")
    retry = service.send(key, "500", "POST /transfers")
    assert first.problem == retry.problem == (402, "insufficient_funds")
    assert (count(database, "audit"), count(database, "accounts WHERE cents = 0")) == (1, 1)
    assert service.send(f"{key}-new", "500", "POST /transfers").status == 201
    assert count(database, "accounts WHERE cents = 500") == 2


def test_declined_card_finishes_the_request(
    service: Service, provider: Provider, database: Database, key: str
) -> None:
    for provider.status in 402, 200:
        assert service.send(key, "500", "POST /payments").problem == (402, "card_declined")
    assert (count(database, "audit"), provider.charges, unfinished(database)) == (1, set(), [])


def test_providers_in_progress_becomes_ours(service: Service, provider: Provider, key: str) -> None:
    provider.status = 409
    assert service.send(key, "500", "POST /payments").problem == (409, "request_in_progress")
    provider.status = 200
    assert service.send(key, "500", "POST /payments").status == 201
