"""The handlers that each service in apps/ offers, and the tables that they use."""

import json
import time
import uuid
from dataclasses import dataclass

USERS = [uuid.UUID(int=number) for number in range(1, 101)]
REQUEST_BODY = b'{"sku":"A-1","quantity":2}'

TABLES = """
CREATE TABLE products (sku text PRIMARY KEY, name text, price integer);
CREATE TABLE discounts (sku text PRIMARY KEY, percent integer);
CREATE TABLE taxes (sku text PRIMARY KEY, percent integer);
CREATE TABLE suppliers (sku text PRIMARY KEY, name text);
CREATE TABLE stock (sku text PRIMARY KEY, quantity integer);
CREATE TABLE orders (id bigserial PRIMARY KEY, sku text);
CREATE TABLE shipments (id bigserial PRIMARY KEY, sku text);
CREATE TABLE effects (id uuid DEFAULT gen_random_uuid(), sku text);
INSERT INTO products SELECT 'A-' || n, 'Tea', 1999 FROM generate_series(1, 1000) AS n;
INSERT INTO discounts SELECT sku, 5 FROM products;
INSERT INTO taxes SELECT sku, 19 FROM products;
INSERT INTO suppliers SELECT sku, 'Tea House' FROM products;
INSERT INTO stock SELECT sku, 1000000000 FROM products;
"""
# As Django makes them, on tables that the handlers write.
DEFERRED_FOREIGN_KEYS = """
ALTER TABLE orders ADD FOREIGN KEY (sku) REFERENCES products INITIALLY DEFERRED;
ALTER TABLE shipments ADD FOREIGN KEY (sku) REFERENCES products INITIALLY DEFERRED;
ALTER TABLE effects ADD FOREIGN KEY (sku) REFERENCES products INITIALLY DEFERRED;
"""

TYPICAL = [
    "SELECT name, price FROM products WHERE sku = $1",
    "SELECT percent FROM discounts WHERE sku = $1",
    "SELECT percent FROM taxes WHERE sku = $1",
    "SELECT name FROM suppliers WHERE sku = $1",
    "SELECT quantity FROM stock WHERE sku = $1",
    "INSERT INTO orders (sku) VALUES ($1)",
    "INSERT INTO shipments (sku) VALUES ($1)",
    "UPDATE stock SET quantity = quantity - 1 WHERE sku = $1",
]
SMALLEST = ["INSERT INTO effects (sku) VALUES ($1)"]


def new_key() -> uuid.UUID:
    milliseconds = f"{time.time_ns() // 10**6:012x}"
    return uuid.UUID(f"{milliseconds}7{uuid.uuid4().hex[13:]}")


def orders(size: int) -> str:
    """A list of at least one order, as JSON of about this size."""
    lines = [
        {"id": str(new_key()), "price": 1999, "quantity": 2, "sku": f"A-{n}", "state": "open"}
        for n in range(max(size // 100, 1))
    ]
    return json.dumps(lines, separators=(",", ":"))


@dataclass(frozen=True)
class Handler:
    """It runs each statement with the sku of the request, and then responds with 201."""

    name: str
    statements: list[str]
    response: str


HANDLERS = [
    Handler("typical", TYPICAL, orders(2_000)),
    Handler("smallest", SMALLEST, orders(100)),
    Handler("smallest_2_kb", SMALLEST, orders(2_000)),
    Handler("smallest_60_kb", SMALLEST, orders(60_000)),
]
