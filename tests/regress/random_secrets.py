"""Removes the stored secrets of generated applications, whose ids and route names look alike.

Each route knows whether it returns a secret, so the verdict does not depend on the search.
Usage, with libpq's variables: random_secrets.py [APPLICATIONS [SEED]]
"""

import random
import re
import string
import sys
import uuid
from collections.abc import Callable, Iterator

import psycopg
from psycopg.types.json import Jsonb

Connection = psycopg.Connection[tuple[str]]
Response = tuple[str, str, object]  # the action, a kind from BODIES, and the body

NOUNS = "users orders devices projects cards teams api oauth2 v1beta1 s3 accounts".split()
NAMES = """enable-2fa setup-u2f x509 w9 iso20022 3ds oauth2 login search personal_access_tokens
    subscription_payments authorization_grants notification_preferences k8s b2b-quote""".split()
VERBS = ["", "", "/pay", "/rotate", "/confirm"]
BODIES: dict[str, list[object]] = {
    "secret": [{"token": "x"}, {"client_secret": "x"}, {"uri": "otpauth://x"}],
    "unrecognized secret": [{"pin": "1234"}, {"code": "x"}],
    "harmless": [{"id": 1}, {"name": "Ann"}],
}
AN_ID = re.compile(r"/(?!v[0-9]+(?:/|$))(?:[^/]*[0-9][^/]*|[^/]{20,})")

# The fingerprint holds the kind of the response.
STORE = """
    INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, state, response_status,
      response_body, created_at, expires_at)
    VALUES (idempotency_key('generated'), gen_random_uuid(), %s, %s, 'completed', 200, %s,
      clock_timestamp(), now() + '1 day')"""
KEPT = """
    SELECT encode(request_sha256, 'escape') FROM idempotency_keys
    WHERE NOT response_body ? 'one_time_secret'"""


def application(chance: random.Random) -> Iterator[Response]:
    def text(letters: str, length: int) -> str:
        return "".join(chance.choices(letters + string.digits, k=length))

    ids: list[Callable[[], object]] = [
        lambda: chance.randrange(10**5),
        lambda: uuid.UUID(int=chance.getrandbits(128)),
        lambda: "01" + text(string.ascii_uppercase, 24),
        lambda: "cus_1" + text(string.ascii_letters, 13),
        lambda: f"ORD-{chance.randrange(1000)}",
    ]
    for noun in chance.sample(NOUNS, 3):
        new_id = chance.choice(ids)
        segments = ["{}", "{}", *chance.sample(NAMES, chance.randrange(3))]
        for route in sorted({f"POST /{noun}/{name}{chance.choice(VERBS)}" for name in segments}):
            kind = "secret" if "tokens" in route else chance.choices(list(BODIES), [2, 1, 7])[0]
            for _ in range(chance.randint(1, 3)):
                yield route.format(new_id()), kind, chance.choice(BODIES[kind])
            if kind == "secret" and chance.random() < 0.5:  # the route has got its rule since
                yield route.format(new_id()), kind, {"one_time_secret": True}


def kinds_left_by(actions: set[str], connection: Connection) -> list[str]:
    """An operator's script may run twice."""
    with connection.transaction(force_rollback=True):
        for action in sorted(actions) * 2:
            connection.execute("SELECT idempotency_remove_secrets(%s)", [action])
        kinds = [kind for kind, in connection.execute(KEPT)]
    return kinds


def check(responses: list[Response], connection: Connection) -> None:
    connection.execute("DELETE FROM idempotency_keys")
    connection.execute("INSERT INTO principals VALUES (idempotency_key('generated'))")
    for action, kind, body in responses:
        connection.execute(STORE, [action, kind.encode(), Jsonb(body)])
    harmless = [kind for _, kind, _ in responses if kind == "harmless"]
    with_secret = {action for action, kind, _ in responses if kind != "harmless"}

    search = "SELECT action FROM idempotency_stored_secrets() WHERE action IS NOT NULL"
    left = kinds_left_by({action for action, in connection.execute(search)}, connection)
    assert "secret" not in left, f"the listed actions leave a secret: {responses}"
    assert left.count("harmless") == len(harmless), f"they remove too much: {responses}"

    left = kinds_left_by({AN_ID.sub("/*", action) for action in with_secret}, connection)
    assert "secret" not in left, f"the patterns with stars leave a secret: {responses}"
    assert kinds_left_by(with_secret, connection) == harmless, f"exact actions: {responses}"


def main(count: str = "10", seed: str = "1") -> None:
    chance = random.Random(int(seed))
    for installation in "extension", "portable":
        with psycopg.connect(dbname=installation, autocommit=True) as connection:
            for _ in range(int(count)):
                with connection.transaction(force_rollback=True):
                    check(list(application(chance)), connection)


if __name__ == "__main__":
    main(*sys.argv[1:])
