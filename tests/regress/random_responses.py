"""Ends generated requests in two databases, and compares the responses, the rows and the replays.

Only resource_id and the derived ETag may differ, and only for a body that is not valid JSON,
repeats a member, or has an escape in a member's name.

Usage: random_responses.py CONNINFO-BEFORE CONNINFO-AFTER [RESPONSES [SEED]]
"""

import collections
import json
import random
import sys
import uuid
from dataclasses import dataclass
from typing import Any

import psycopg

Connection = psycopg.Connection[tuple[Any, ...]]

USER = "00000000-0000-0000-0000-000000000001"
ID = "01890a5d-ac96-7b7c-8f89-37c3d0a6c001"
OTHER_ID = ID[:-1] + "2"
NOTE = '"' + "é" * 120 + '"'  # the SQL-only installation parses every short body
IDS = [
    *[f'"{ID}"'] * 6,
    *(f'"{ID.upper()}"', f'"\\u0030{ID[1:]}"', f'"{ID}0"', f'"{ID}\\""', f'"{"z" * 36}"'),
    *(f'"a","b":"{"z" * 29}"', "7", "-7", "1" * 36, "null", f'["{ID}"]'),
]
MEMBERS = {
    "version": ["3", "-3", "3.0", '"3"', "1e2", "1" * 120, "null", "[3]"],
    "code": ['"request_in_progress"', '"other"'],
    "one_time_secret": ["true"],
    "lines": [f'[{{"id":"{OTHER_ID}"}}]', '{"version":9}', '["]}\\"", "\\\\"]', "[]"],
    "refused_by_jsonb": ['"\\u0000"', '["\\u0000"]', '["\\ud83d"]', "[1e9999]", "[1e9999999]"],
}
TYPES = [
    *["application/json"] * 4,
    *("application/json; charset=utf-8", "application/problem+json", "text/html", "", None),
]
HEADERS = {
    "Vary": ["Accept"],
    "Allow": ["GET, POST"],
    "ETag": ['W/"1"', '"3"', "3"],
    "Location": [f"/orders/{ID}", "/elsewhere"],
    "Cache-Control": ["no-store", "private"],
    "Date": ["today"],
}
STATUSES = [200, 200, 201, 201, 201, 202, 303, 409, 409, 422, 429, 500]

OPEN = "SELECT next, status, headers, body, claim::text FROM idempotency_open(%s)"
CLOSE = "SELECT next, status, headers, body FROM idempotency_close(%s, %s, %s)"
# A key in progress can have a random id of an attempt, and has times in its body.
ROW = """SELECT state, response_status, CASE WHEN state = 'completed' THEN resource_id END,
      CASE WHEN response_status < 0 THEN response_body -> 'headers' END,
      CASE WHEN state = 'in_progress' THEN response_body -> 'first_status'
        WHEN response_status < 0 THEN response_body - 'headers'
        ELSE response_body END::text,
      round(extract(epoch FROM expires_at - created_at) / 600)
    FROM idempotency_keys WHERE principal_id = %s AND key = %s"""


@dataclass
class Case:
    request: dict[str, Any]
    response: dict[str, Any]
    body: str
    writes: bool  # with own commits


def new_object(generator: random.Random) -> str:
    members = [("note", NOTE)] if generator.random() < 0.9 else []
    for name, values in MEMBERS.items():
        if generator.random() < 0.25:
            members.append((name, generator.choice(values)))
    generator.shuffle(members)
    if generator.random() < 0.9:
        members.insert(generator.choice([0, 0, 0, 1]), ("id", generator.choice(IDS)))
    if generator.random() < 0.1:
        name = generator.choice(["id", "version", "\\u0069d", "\\u0076ersion"])
        members.append((name, generator.choice([f'"{OTHER_ID}"', "4"])))
    space = generator.choice(["", "", "", " "])
    return "{" + ",".join(f'"{name}":{space}{value}' for name, value in members) + "}"


def new_body(generator: random.Random) -> str:
    shape = generator.choice([*["%s"] * 12, "[%s]", " %s\n"])
    body = shape % new_object(generator)
    damaged = [body[:-1], body + "}", body[:-1] + ',"n":[1,,2]}', body[:-1] + ',"n":{]}', NOTE, ""]
    return generator.choice(damaged) if generator.random() < 0.25 else body


def new_case(generator: random.Random) -> Case:
    request: dict[str, Any] = {
        "user": USER,
        "key": str(uuid.UUID(int=generator.getrandbits(128), version=4)),
        "key_format": "uuid",
        "action": "orders.create",
        "fingerprint": "0" * 64,
    }
    if generator.random() < 0.5:
        request["location"] = "/orders/{resource_id}"
    headers = {
        name: generator.choice(values)
        for name, values in HEADERS.items()
        if generator.random() < 0.3
    }
    if (media_type := generator.choice(TYPES)) is not None:
        headers["Content-Type"] = media_type
    response: dict[str, Any] = {"status": generator.choice(STATUSES), "headers": headers}
    flags = ["secret", "has_effect"]
    if generator.random() < 0.4:
        request["attempt"] = OTHER_ID
        flags += ["incomplete", "single_commit", "temporary"]
        response["marked"] = generator.random() < 0.7
    else:
        response["undone"] = response["status"] >= 400
    response.update({flag: True for flag in flags if generator.random() < 0.1})
    return Case(request, response, new_body(generator), generator.random() < 0.8)


def may_differ(body: str) -> bool:
    """Whether the body is invalid JSON, repeats a member, or has an escape in a member's name."""
    try:
        members = json.loads(body, object_pairs_hook=tuple)
    except ValueError:
        return True
    names = [name for name, _ in members] if isinstance(members, tuple) else []
    return len(set(names)) < len(names) or any(f'"{name}":' not in body for name in names)


def results_of(connection: Connection, case: Case) -> dict[str, Any]:
    """The first response, the row and the replay, without the parts that may differ."""
    request, ids = json.dumps(case.request), [USER, case.request["key"]]
    retry = {name: value for name, value in case.request.items() if name != "attempt"}
    try:
        with connection.transaction(force_rollback=True):
            claim = connection.execute(OPEN, [request]).fetchall()[0][-1]
            if "attempt" in case.request and case.writes:
                connection.execute("SELECT idempotency_mark(%s, %s, %s, true)", [*ids, OTHER_ID])
            ending = [claim, json.dumps(case.response), case.body.encode()]
            first = connection.execute(CLOSE, ending).fetchall()[0]
            row = connection.execute(ROW, ids).fetchone() or (None,) * 6
            is_stored = row[0] == "completed"
            replay = connection.execute(OPEN, [json.dumps(retry)]).fetchone() if is_stored else None
    except psycopg.DatabaseError as error:
        return {"outcome": error.sqlstate}

    results = {"outcome": first[0], "first": first, "row": list(row), "replay": replay}
    if may_differ(case.body):
        results["row"][2] = None
        for headers in (first[2], row[3], replay and replay[2]):
            if headers and "ETag" not in case.response["headers"]:
                headers.pop("ETag", None)
    return results


def connect(conninfo: str) -> Connection:
    connection = psycopg.connect(conninfo, autocommit=True)
    connection.execute("INSERT INTO principals VALUES (%s) ON CONFLICT DO NOTHING", [USER])
    return connection


def main() -> None:
    count = int(sys.argv[3]) if len(sys.argv) > 3 else 1500
    generator = random.Random(int(sys.argv[4]) if len(sys.argv) > 4 else 1)
    outcomes: collections.Counter[str] = collections.Counter()
    with connect(sys.argv[1]) as before, connect(sys.argv[2]) as after:
        for _ in range(count):
            case = new_case(generator)
            expected, actual = results_of(before, case), results_of(after, case)
            if actual != expected:
                sys.exit(f"{case}\nbefore: {expected}\nafter:  {actual}")
            outcomes[actual["outcome"]] += 1
    print(dict(outcomes))
    if outcomes["commit"] + outcomes["stored"] < count / 2:
        sys.exit("Most responses were not stored, so the comparison shows too little.")


if __name__ == "__main__":
    main()
