"""Settles an incident with settle_cases.sql, on a stock server with row-level security.

CASES is the number of unknown outcomes.
"""

import itertools
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
from excerpt import excerpt
from flask_service import Response, Service
from manual import example
from pg_idempotency._base.installation import script
from stock_server import ROOT, Shop, stock_server

CASES = int(os.environ.get("CASES", "80"))
REQUESTS_PER_KILL = 400  # each hanging request takes a thread and a socket
FAULTS = "raise before", "raise after", "hang before", "hang after"
SCRIPT = "client/examples/recipes/settle_cases.sql"
LIST_CASES = excerpt(SCRIPT, "CREATE TEMP TABLE cases")
SETTLE = excerpt(SCRIPT, "SELECT payments.id")
TABLES = f"""
CREATE TABLE public.users AS SELECT generate_series(0, {CASES}) AS id;
CREATE TABLE public.payments (id bigint GENERATED ALWAYS AS IDENTITY, sent_key text);
CREATE TABLE public.ledger (entry text);
GRANT SELECT, INSERT ON users, payments, ledger TO shop_app;
"""


class Client(NamedTuple):
    user: int
    key: str
    fault: str

    def pay(self, service: Service, fault: str = "none") -> Response:
        return service.post("/checkouts", self.key, fault, self.user)


# One user sends a fifth of the requests, so neither the user nor the time identifies a payment.
CLIENTS = [
    Client(number if number % 5 else 0, f"cart-{number}", fault)
    for number, fault in zip(range(CASES), itertools.cycle(FAULTS))
]


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with stock_server() as server:
        shop = Shop(server, tmp_path)
        shop.create_database()
        shop.sql("shop_owner", script("idempotency"), autocommit=False)
        shop.sql("shop_owner", example("access"))
        shop.create_operators()
        shop.psql("shop_owner", example("production-keep-cases"))
        policies = example("row-level-security") + example("row-level-security-operator")
        shop.psql("shop_owner", example("setup-search-path") + policies)
        shop.psql("shop_owner", TABLES + excerpt(SCRIPT, "ALTER TABLE"))
        yield shop


@pytest.fixture
def service(shop: Shop) -> Iterator[Service]:
    """The repaired service, after a bad deployment has left a case for each client."""
    shop.sql("shop_owner", "SELECT idempotency.idempotency_configure('takeover_after', '1 second')")
    for first in range(0, CASES, REQUESTS_PER_KILL):
        fail_and_kill(Service(shop, ""), CLIENTS[first:][:REQUESTS_PER_KILL])
    deadline = time.monotonic() + 120
    while open_cases(shop) < CASES:
        assert time.monotonic() < deadline, "the alert has not counted all cases"
        time.sleep(0.1)
    repaired = Service(shop, "")
    yield repaired
    repaired.kill()


def fail_and_kill(service: Service, clients: list[Client]) -> None:
    try:
        for client in clients:
            if client.fault.startswith("raise"):
                assert client.pay(service, client.fault).status == 500
            else:
                connection = service.send("/checkouts", client.key, client.fault, client.user)
                assert service.next_line() == "between the commits"
                connection.close()
    finally:
        service.kill()


def open_cases(shop: Shop) -> int:
    return int(shop.sql("monitor", example("production-open-cases"))[0][0])


def test_each_client_has_paid_once(shop: Shop, service: Service) -> None:
    assert "policy" in shop.psql(
        "shop_app", "SELECT FROM idempotency.idempotency_unknown_outcomes()"
    )
    prolong = excerpt(SCRIPT, "SELECT idempotency.idempotency_prolong_cases")
    assert shop.psql("on_call", prolong) == str(CASES)

    with shop.connect("on_call") as session:
        session.execute(LIST_CASES)
        users = session.execute("SELECT user_id FROM cases ORDER BY created_at").fetchall()
        assert users == [(client.user,) for client in CLIENTS]
        session.execute(SETTLE)
        assert open_cases(shop) == 0

        # Two released requests fail again. Nobody has checked those cases, so they have to stay.
        assert CLIENTS[0].pay(service, "raise before").status == 500
        assert CLIENTS[2].pay(service, "raise after").status == 500
        session.execute(SETTLE)
        assert open_cases(shop) == 2
    shop.psql("on_call", (ROOT / SCRIPT).read_text())

    responses = {client.key: client.pay(service) for client in CLIENTS}
    payments = shop.sql("shop_app", "SELECT sent_key, id FROM payments")
    assert len(payments) == CASES
    assert {key: (reply.status, reply.body) for key, reply in responses.items()} == {
        key: (201, {"payment": payment}) for key, payment in payments
    }
    assert open_cases(shop) == 0
