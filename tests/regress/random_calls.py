"""Seeded random requests, on which all implementations have to agree.

The extension and the SQL-only installation return the same and store the same, and
idempotency_open replays the rows of format 2 as the release that wrote them did.
Usage, once run.sh has made the databases: random_calls.py [REQUESTS [SEED]]
"""

import collections
import hashlib
import json
import random
import sys
import uuid
from typing import Any

import psycopg

Row = tuple[Any, ...]
Facts = dict[str, Any]

PRINCIPAL = "0a000000-0000-7000-8000-000000000001"
RESOURCE = "01890ebf-d400-7b7c-8f89-000000000077"
STATUSES = [200, 200, 201, 201, 204, 301, 303, 304, 307, 400, 401, 404, 409, 422, 429, 500]
TYPES = ["application/json", "application/json; charset=UTF-8", "application/problem+json", ""]
TYPES += ["application/json; charset=utf-8", "text/html", "text/plain", "image/png"]
HEADERS = {
    "Location": "/next",
    "cache-control": "no-store",
    "ETag": '"1"',
    "Link": ["<a>", "<b>"],
    "Set-Cookie": "a=b",
    "Retry-After": "1",
    "link": ["<c>", "<d>"],
    "content-length": "2",
    "Vary": [],
    "X-Request-Id": "7",
    "X-FIRST_2nd": "7",
}
TEXTS = [
    "",
    "{}",
    "null",
    '{"b":1,"a":"\u00fc"}',
    f'{{"id":"{RESOURCE.upper()}","version":1}}',
    f'{{"lines":[{{"id":"x]}}\\"","version":9}}],"version":2,"id":"{RESOURCE}"}}',
    '{"version":1.5,"id":7}',
    '["version"]',
    '{"code":"request_in_progress"}',
    '{"one_time_secret":true}',
    '"\\u0000"',
    '{"a":',
    "<p>\u20ac</p>",
]
BODIES = [None, b"\xff\xd8\xff", b"a\0b", *(text.encode() for text in TEXTS)]
WRONG = [None, "", "x", 7, 2.5, True, [], ["x"], [1], {}]
WORK = ["SELECT 1", "INSERT INTO effects DEFAULT VALUES", "SELECT FROM principals FOR SHARE"]
LEAVE = f"DELETE FROM principals WHERE id <> '{PRINCIPAL}'"
SETTINGS = {
    "jsonb_limit": "20 bytes",
    "refuse_late_retries": "on",
    "key_format": "text",
    "response_limit": "30 bytes",
    "reuse_status": "409",
}
COLUMNS = (
    "principal_id, key, action, request_sha256, state, response_status, response_body, resource_id"
)
ROWS = f"SELECT {COLUMNS}, (SELECT count(*) FROM effects) FROM idempotency_keys ORDER BY 1, 2"


class Disagreement(Exception):
    pass


class Database:
    def __init__(self, name: str) -> None:
        self.connection = psycopg.connect(dbname=name, autocommit=True)
        self.claim: Facts | None = None
        self.run("CREATE TABLE effects ()")
        self.run("INSERT INTO principals VALUES (%s)", PRINCIPAL)
        # Until its statistics are flushed, that write to the catalogs counts as one of the handler.
        self.run("SELECT pg_stat_force_next_flush()")

    def run(self, sql: str, *values: Any) -> list[Row] | str:
        """The rows, or the error."""
        try:
            cursor = self.connection.execute(sql, values)
            return cursor.fetchall() if cursor.description else []
        except psycopg.Error as error:
            return f"{error.sqlstate} {error.diag.message_primary}"

    def open(self, request: Facts, previous: Facts | None = None) -> Row:
        given = json.dumps(previous) if previous else None
        rows = self.run("SELECT * FROM idempotency_open(%s, %s)", json.dumps(request), given)
        if isinstance(rows, str):
            return ("error", rows)
        *row, claim = rows[0]
        self.claim = claim or self.claim
        # These members have the time or the transaction.
        varying = {"xid", "created_at", "replaced_draft"}
        return (*row, claim and {name: name in varying or value for name, value in claim.items()})

    def close(self, response: Facts, body: bytes | None) -> Row:
        values = json.dumps(self.claim), json.dumps(response), body
        rows = self.run("SELECT * FROM idempotency_close(%s, %s, %s)", *values)
        return ("error", rows) if isinstance(rows, str) else rows[0]


def agreed(subject: object, *results: Any) -> Any:
    if any(result != results[0] for result in results):
        raise Disagreement("\n".join(map(repr, (subject, *results))))
    return results[0]


class Generator(random.Random):
    def some(self, members: Facts, share: float) -> Facts:
        return {name: value for name, value in members.items() if self.random() < share}

    def spoiled(self, facts: Facts) -> Facts:
        """Now and then, one member has a value of any kind."""
        if self.random() > 0.08:
            return facts
        return {**facts, self.choice([*facts, "colour"]): self.choice(WRONG)}

    def key(self, number: int) -> str:
        return f"01890ebf-d400-7b7c-8f89-{number + self.randrange(3):012d}"

    def fingerprint(self) -> str:
        return hashlib.sha256(self.choice([b"a", b"a", b"a", b"a", b"b"])).hexdigest()

    def request(self, number: int) -> Facts:
        key = self.key(number)
        options = {
            "user": self.choice(["4711", PRINCIPAL.upper(), f"user {number}"]),
            "key": self.choice(
                [f'"{key}"', f'"{key}";v=1.5', key.upper(), "order-1", f"{key}, {key}"]
            ),
            "tenant": self.choice(["a", ""]),
            "form_keys": self.choices(["", key, key, self.key(number)], k=2),
            "ttl": "2 hours",
            "older_fingerprints": [self.fingerprint(), self.fingerprint()],
            "correlation_id": 'c"1',
            "key_format": self.choice(["uuidv7", "uuid", "text"]),
            "create_principal": self.random() < 0.5,
        }
        usual = {"step": self.choice(["reserve", "charge"]), "location": "/orders/{resource_id}"}
        needed = {"user": PRINCIPAL, "key": key, "action": "a", "fingerprint": self.fingerprint()}
        form = {"form_keys": [key], "by_script": self.random() < 0.7}
        if self.random() < 0.4:
            needed |= {"existing_handler": True}
        if self.random() < 0.3:
            needed |= {**form, "fingerprint": self.choice("abc") * 64}
        return self.spoiled({**needed, **self.some(options, 0.07), **self.some(usual, 0.25)})

    def headers(self) -> Facts:
        name = self.choice(["Content-Type", "content-type", "CONTENT-TYPE"])
        return {**self.some({name: self.choice(TYPES)}, 0.7), **self.some(HEADERS, 0.15)}

    def response(self) -> Facts:
        options = {
            "sqlstates": self.choices(["23505", "40001", "57014", "IK001"], k=1),
            "secret": True,
            "resource_id": RESOURCE,
            "has_effect": True,
        }
        needed = {"status": self.choice(STATUSES), "headers": self.headers()}
        return self.spoiled({**needed, **self.some(options, 0.1)})


class Installations:
    """Acts as a library on both installations at once."""

    def __init__(self, generator: Generator) -> None:
        self.generator = generator
        self.both = [Database("extension"), Database("portable")]
        self.seen: collections.Counter[str] = collections.Counter()

    def run(self, sql: str, *values: Any) -> Any:
        return agreed((sql, values), *(one.run(sql, *values) for one in self.both))

    def follow(self, function: str, subject: object, rows: list[Row]) -> str:
        step = str(agreed(subject, *rows)[0])
        self.seen[f"{function} {step}"] += 1
        return step

    def request(self, number: int) -> None:
        request = self.generator.request(number)
        self.run("BEGIN")
        for name, value in self.generator.some(SETTINGS, 0.06).items():
            self.run(f"SET LOCAL idempotency.{name} = '{value}'")
        asks = self.generator.random() < 0.3
        rows = [one.open(request, one.claim if asks else None) for one in self.both]
        step = self.follow("open", request, rows)
        if step == "run":
            step = self.handle(request)
        self.run("COMMIT" if step in ("commit", "commit_and_again") else "ROLLBACK")

    def handle(self, request: Facts) -> str:
        work = self.generator.choice(WORK) if self.generator.random() < 0.9 else LEAVE
        response, body = self.generator.response(), self.generator.choice(BODIES)
        self.run("SAVEPOINT operation")
        self.run(work)
        step = "undo" if self.generator.random() < 0.1 else ""
        while step in ("", "undo"):
            if step == "undo":
                self.run("ROLLBACK TO operation")
                response = {**response, "undone": True}
            rows = [one.close(response, body) for one in self.both]
            step = self.follow("close", (request, work, response, body), rows)
        return step


def compare_installations(installations: Installations, requests: int) -> None:
    for number in range(requests):
        installations.request(number // 3)
        if number % 100 == 99:
            installations.run(ROWS)
            installations.run("DELETE FROM idempotency_keys")
    steps = [f"open {step}" for step in ("run", "send", "skip", "committed", "commit_and_again")]
    steps += [f"close {step}" for step in ("commit", "undo", "send", "again")]
    agreed(
        "steps that no request took", [], [step for step in steps if not installations.seen[step]]
    )


def compare_with_released(installations: Installations, requests: int) -> None:
    """Version 1.2 stores a response and replays it. Then its row moves to both installations."""
    released, generator = Database("released"), installations.generator
    fingerprint, location = hashlib.sha256(b"a").digest(), "/orders/{resource_id}"
    begin = "SELECT * FROM idempotency_begin_request(%s, %s, 'a', %s, %s)"
    end = "SELECT stored FROM idempotency_end_with_headers(%s, %s, %s, %s, %s, NULL, %s, %s)"
    replays = 0
    for _ in range(requests):
        key = str(uuid.UUID(int=generator.getrandbits(48) | uuid.UUID(RESOURCE).int))
        headers = {
            name: value for name, value in generator.headers().items() if name != "Retry-After"
        }
        response = generator.choice(STATUSES), generator.choice(TEXTS), generator.random() < 0.1
        released.run("BEGIN")
        released.run(begin, PRINCIPAL, key, fingerprint, location)
        released.run("INSERT INTO effects DEFAULT VALUES")
        stored = released.run(end, PRINCIPAL, key, *response, location, json.dumps(headers))
        released.run("COMMIT" if stored == [(True,)] else "ROLLBACK")
        for (row,) in released.connection.execute(
            "SELECT k::text FROM idempotency_keys AS k WHERE key = %s", [key]
        ):
            installations.run("INSERT INTO idempotency_keys SELECT (%s::idempotency_keys).*", row)
            values = PRINCIPAL, key, fingerprint, location
            before = agreed(row, released.run(begin, *values), installations.run(begin, *values))
            status, sent, text = before[0]
            facts = {"user": PRINCIPAL, "key": key, "action": "a", "location": location}
            now = [
                one.open({**facts, "fingerprint": fingerprint.hex()}) for one in installations.both
            ]
            agreed(row, ("send", status, sent, text and text.encode(), None), *now)
            replays += 1
    agreed("a third of the responses is stored", True, replays > requests / 3)


def main() -> int:
    if len(sys.argv) > 3 or not all(argument.isdigit() for argument in sys.argv[1:]):
        print("usage: tests/regress/run.sh random [REQUESTS [SEED]]", file=sys.stderr)
        return 2
    requests = int(sys.argv[1]) if len(sys.argv) > 1 else 800
    installations = Installations(Generator(int(sys.argv[2]) if len(sys.argv) > 2 else 1))
    try:
        compare_installations(installations, requests)
        print(f"ok the installations agree on {installations.seen.total()} calls")
        compare_with_released(installations, requests // 5)
        print("ok the rows of format 2 replay as they did")
    except Disagreement as disagreement:
        print(f"not ok the implementations agree\n{disagreement}")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
