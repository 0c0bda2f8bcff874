"""The handlers that each service in apps/ offers, and the tables that they use."""

import functools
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
CREATE TABLE keys_by_hand (
    user_id uuid, key uuid, hash bytea NOT NULL, expires_at timestamptz NOT NULL,
    status smallint, body text COMPRESSION lz4, PRIMARY KEY (user_id, key));
CREATE INDEX ON keys_by_hand (expires_at);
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
# With few principals, a foreign key check can scan their table, which penalizes handwritten SQL.
MORE_PRINCIPALS = """
INSERT INTO principals SELECT gen_random_uuid() FROM generate_series(1, 5000);
ANALYZE principals;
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
COUNT_OF_WRITES = "SELECT (SELECT count(*) FROM orders) + (SELECT count(*) FROM effects)"

# What a careful engineer would write without us. The services prepare these statements, and send
# them together with BEGIN and COMMIT.
SQL_BY_HAND = {
    "SQL_CLAIM": """INSERT INTO keys_by_hand VALUES ($1, $2, $3, now() + interval '1 day')
        ON CONFLICT DO NOTHING RETURNING true""",
    "SQL_FIND": "SELECT body FROM keys_by_hand WHERE user_id = $1 AND key = $2 AND hash = $3",
    "SQL_STORE": "UPDATE keys_by_hand SET status = 201, body = $3 WHERE user_id = $1 AND key = $2",
}
# The work of our two functions as plain SQL, which also replaces an expired key.
SQL_ON_OUR_TABLE = {
    "SQL_EXPIRE": """DELETE FROM idempotency_keys
        WHERE principal_id = $1 AND key = $2 AND expires_at <= now()""",
    "SQL_CLAIM": """INSERT INTO idempotency_keys
            (principal_id, key, action, request_sha256, expires_at)
        VALUES ($1, $2, 'orders.create', $3, now() + interval '1 day')
        ON CONFLICT (principal_id, key) DO NOTHING RETURNING true""",
    "SQL_FIND": """SELECT response_body::text FROM idempotency_keys
        WHERE principal_id = $1 AND key = $2 AND request_sha256 = $3 AND state = 'completed'""",
    "SQL_STORE": """UPDATE idempotency_keys
        SET state = 'completed', response_status = 201, response_body = $3::text::jsonb
        WHERE principal_id = $1 AND key = $2""",
}
# A replay needs only one call, but we do not time it, so it follows the same code as the others.
BEGIN_AND_COMPLETE = {
    "SQL_CLAIM": """SELECT true FROM idempotency_begin($1, $2, 'orders.create', $3)
        WHERE outcome = 'started'""",
    "SQL_FIND": "SELECT response_body::text FROM idempotency_begin($1, $2, 'orders.create', $3)",
    # Like the UPDATE above, it does not send the stored body back.
    "SQL_STORE": "SELECT idempotency_complete($1, $2, 201, $3::text::jsonb) IS NULL",
}


def with_idempotency_jsonb(statements: dict[str, str]) -> dict[str, str]:
    store = statements["SQL_STORE"].replace("$3::text::jsonb", "idempotency_jsonb($3)")
    return {**statements, "SQL_STORE": store}


STATEMENTS_OF_WAYS = {
    "SQL by hand": SQL_BY_HAND,
    "SQL on our table": SQL_ON_OUR_TABLE,
    "SQL on our table with idempotency_jsonb": with_idempotency_jsonb(SQL_ON_OUR_TABLE),
    "begin and complete": BEGIN_AND_COMPLETE,
    "begin and complete with idempotency_jsonb": with_idempotency_jsonb(BEGIN_AND_COMPLETE),
}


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


@functools.cache
def request_bodies(extra_bytes: int) -> list[bytes]:
    """One for each user."""
    lines = f',"lines":{orders(extra_bytes)}' if extra_bytes else ""
    return [f'{{"sku":"A-{user.int}","quantity":2{lines}}}'.encode() for user in USERS]


@dataclass(frozen=True)
class Handler:
    """It runs each statement with the sku of the request, and then responds with 201."""

    name: str
    statements: list[str]
    response: str


HANDLERS = [
    Handler("typical", TYPICAL, orders(2_000)),
    Handler("smallest", SMALLEST, orders(100)),
    Handler("large_response", TYPICAL, orders(20_000)),
]
