"""A stand-in for PostgREST, which Debian does not have.

It runs a request in the database as PostgREST does at its commit 4834678: see PreQuery.hs,
Statements.hs, MainTx.hs and Error.hs there. It has no HTTP, and checks no signature of a token.
"""

import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import psycopg

# The statuses of some SQLSTATEs and of their classes. Any other error is a 400.
STATUSES = {"23503": 409, "23505": 409, "25006": 405, "42883": 404, "42P01": 404, "P0001": 400}
STATUSES |= dict.fromkeys(("08", "53"), 503)
STATUSES |= dict.fromkeys(("25", "2D", "40", "54", "55", "57", "58", "P0", "XX"), 500)


@dataclass
class Response:
    status: int
    headers: list[tuple[str, str]]
    text: str

    @property
    def json(self) -> Any:
        return json.loads(self.text)

    @property
    def is_replay(self) -> bool:
        return ("Idempotent-Replay", "true") in self.headers


def request(
    claims: dict[str, str],
    path: str,
    expression: str,
    key: str | None = None,
    before_commit: Callable[[], object] = lambda: None,
    role_settings: dict[str, str] | None = None,
) -> Response:
    """Evaluates an SQL expression in a transaction, as the role of a token with these claims."""
    role = claims.get("role", "anon")
    settings = {
        "search_path": '"public", "public"',
        **(role_settings or {}),
        "role": role,
        "request.jwt.claims": json.dumps({**claims, "role": role}),
        "request.method": "POST",
        "request.path": path,
        "request.headers": json.dumps({} if key is None else {"idempotency-key": key}),
        "request.cookies": "{}",
    }
    try:
        with psycopg.connect(user="authenticator") as connection:
            for setting in settings.items():
                connection.execute("SELECT set_config(%s, %s, true)", setting)
            # The statement that makes the body also reads the status and the headers.
            ((body, status, headers),) = connection.execute(f"""
                WITH source AS (SELECT {expression} AS result)
                SELECT coalesce(json_agg(result) -> 0, 'null')::text,
                  nullif(current_setting('response.status', true), ''),
                  nullif(current_setting('response.headers', true), '')
                FROM source""")
            before_commit()
    except psycopg.Error as error:
        if error.sqlstate is None:
            raise
        return response_to(error.diag, role)
    # Each header is an object with one member.
    lines = [line for (line,) in (header.items() for header in json.loads(headers or "[]"))]
    assert all(isinstance(value, str) for _, value in lines), lines
    return Response(int(status or 200), lines, body)


def response_to(error: psycopg.errors.Diagnostic, role: str) -> Response:
    code, message = str(error.sqlstate), str(error.message_primary)
    if code == "PGRST":
        body, detail = json.loads(message), json.loads(str(error.message_detail))
        texts = body["code"], body["message"], *detail["headers"].values()
        assert all(isinstance(text, str) for text in texts), texts
        return Response(detail["status"], list(detail["headers"].items()), message)
    if code.startswith("PT"):
        status = int(code[2:])
    elif code == "42501":
        status = 401 if role == "anon" else 403
    else:
        status = STATUSES.get(code, STATUSES.get(code[:2], 400))
    return Response(status, [], json.dumps({"code": code, "message": message}))
