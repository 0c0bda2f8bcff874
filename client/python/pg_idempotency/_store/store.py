"""The calls of idempotency_open, idempotency_mark and idempotency_close. See docs/protocol.md."""

import contextlib
import dataclasses
import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from pg_idempotency._base.failure import Doomed, MissingGrant, message_of, sqlstate_of
from pg_idempotency._base.quoting import literal
from pg_idempotency._sql.deadlines import DEFAULT_TIMEOUT
from pg_idempotency._sql.read_only import Discards

Members = dict[str, Any]
# Runs a statement with parameters such as :name, and returns its rows.
Query = Callable[[str, Mapping[str, object]], Sequence[Sequence[Any]]]

NEEDED_VERSION = "2.1"
OTHER_SECRET = "other_secret"  # the reason of a 409 for a key that we cannot read

# An installation that is too old can lack idempotency_open, and still tell us its version.
FIND_SCHEMA = """
SELECT CAST(CAST(pronamespace AS pg_catalog.regnamespace) AS text) AS schema,
  pg_catalog.has_schema_privilege(pronamespace, 'USAGE') AS is_usable,
  pg_catalog.quote_ident(current_user), probin IS NOT NULL AS is_extension
FROM pg_catalog.pg_proc
WHERE proname IN ('idempotency_open', 'idempotency_version')
ORDER BY proname = 'idempotency_open' DESC, is_usable DESC,
  pg_catalog.pg_function_is_visible(oid) DESC,
  CAST(CAST(pronamespace AS pg_catalog.regnamespace) AS text) = 'idempotency' DESC
LIMIT 1"""
VERSION = "SELECT {schema}.idempotency_version()"
ROLE = "SELECT pg_catalog.quote_ident(current_user)"
SETTINGS = """
SELECT extract(epoch FROM coalesce(
    nullif(CAST(current_setting('lock_timeout') AS interval), '0'),
    CAST({schema}.idempotency_setting('wait_timeout') AS interval))),
  {schema}.idempotency_setting('error_url'),
  {schema}.idempotency_check_statement(false),
  {schema}.idempotency_check_statement(true)"""
# We send and receive JSON as bytes in UTF-8. In a database in SQL_ASCII, jsonb refuses the escape
# of a letter beyond ASCII, and psycopg 2 refuses the letter itself. See _argument.
ARGUMENT = "pg_catalog.convert_from(pg_catalog.decode(CAST(:%s AS text), 'escape'), 'UTF8')"
RESULT = "pg_catalog.convert_to(CAST(%s AS text), 'UTF8')"
OPEN = f"""
SELECT next, status, {RESULT % "headers"}, body, {RESULT % "claim"},
  CASE WHEN next = 'run' THEN {{schema}}.idempotency_has_deferrable() ELSE false END
FROM {{schema}}.idempotency_open({{request}}, CAST({ARGUMENT % "previous"} AS json))"""
CLAIM = f"""
SELECT next, status, {RESULT % "headers"}, body, {RESULT % "claim"}
FROM {{schema}}.idempotency_open({{request}})"""
CLOSE = f"""
SELECT next, status, {RESULT % "headers"}, body
FROM {{schema}}.idempotency_close(CAST({ARGUMENT % "claim"} AS json), {{response}}, {{body}})"""
BODY = "CAST(:body AS bytea)"
# An argument is evaluated before the call, so the setting needs no statement of its own.
BODY_AFTER_LOCK_TIMEOUT = f"""CASE
  WHEN pg_catalog.set_config('lock_timeout', '{{:.0f}}ms', true) IS NOT NULL THEN {BODY} END"""
SHORT_LOCK_TIMEOUT = "pg_catalog.set_config('lock_timeout', '200ms', true) IS NOT NULL"

ENCODER = json.JSONEncoder(ensure_ascii=False)
NEEDS_ESCAPE = re.compile(rb"[\\\x80-\xff]")
MISSING_OBJECT = ("42883", "42P01", "3F000", "IK005")
INSUFFICIENT_PRIVILEGE = "42501"
NEEDS_UPDATE = (
    "This package needs pg_idempotency {needed} or later, but {found}. To install or update it, "
    'run "pg_idempotency setup DATABASE". This package can do that too. {how_to_install}'
)
MISSING = "its functions or tables are missing in this database, or are those of version 1.0"
REDIRECT_AFTER_WRITE = (
    "The handler wrote to the database and responded with a redirect that cannot be committed with "
    "a key. Redirect with 303 and a Location, or give the route the rule atomic: False."
)


@dataclasses.dataclass(frozen=True)
class Checks:
    """The statements that check deferred constraints as COMMIT would. Every role can run them."""

    usual: str
    after_set_constraints: str
    forget: Callable[[], None]  # makes the next request look for them again


@dataclasses.dataclass(frozen=True)
class Functions:
    """Where ours are in a database."""

    schema: str
    checks: Checks


@dataclasses.dataclass
class Reply:
    """The row that both functions return."""

    next: str
    status: int | None
    headers: Mapping[str, Any]  # Set-Cookie has a list
    body: bytes | None
    claim: str | None = None
    has_deferrable_constraints: bool = False
    checks: Checks | None = None

    @property
    def problem_code(self) -> str | None:
        """The code of the refusal that the server has made, if it has made one."""
        return self._problem.get("code")

    @property
    def is_under_other_secret(self) -> bool:
        return self._problem.get("reason") == OTHER_SECRET

    @property
    def stored_fingerprint(self) -> str | None:
        """The fingerprint in the key's row, if another secret made idempotency_open refuse."""
        if self.next != "send" or self.claim is None:
            return None
        fingerprint: str | None = json.loads(self.claim).get("fingerprint")
        return fingerprint

    @property
    def _problem(self) -> Mapping[str, str]:
        is_refusal = self.next in ("send", "wait", "watch") and self.status is not None
        if not is_refusal or "Idempotent-Replay" in self.headers:
            return {}
        document: Mapping[str, str] = json.loads(self.body or b"{}")
        return document


@dataclasses.dataclass
class Facts:
    """The arguments response and body of idempotency_close."""

    members: Members
    body: bytes | None

    @property
    def is_error(self) -> bool:
        return bool(self.members.get("status", 200) >= 400)

    def adding(self, **members: object) -> Facts:
        """The server's defaults are false and empty, so such values are left out."""
        given = {name: value for name, value in members.items() if value}
        return Facts({**self.members, **given}, self.body)


@dataclasses.dataclass
class Marks:
    """The queries that mark one attempt. They have no parameters, and return a row if they mark."""

    if_written: str
    always: str
    unless_locked: str  # it waits only for a moment, and then fails


class Store:
    """The functions in one database. The first request finds them, and checks their version."""

    def __init__(self, how_to_install: str) -> None:
        self._how_to_install = how_to_install
        self._functions: Functions | None = None
        self._last_schema = ""  # another request can make us forget the functions at any time
        self._is_extension = False
        self._role = ""  # that has looked for them, quoted. A failed transaction cannot tell us.
        self.wait_timeout = 10.0  # seconds that a concurrent retry waits in the server
        self.error_url = "about:blank"
        self.database_timeout = DEFAULT_TIMEOUT
        self.discards = Discards()

    def open(self, query: Query, request: Members, previous: str | None) -> Reply:
        with self._needing_installation():
            functions = self._found_functions(query)
            statement = OPEN.format(schema=functions.schema, request=self._as_jsonb("request"))
            values = {"request": _argument(request), "previous": previous and _argument(previous)}
            reply = _reply_of(*query(statement, values)[0])
        return dataclasses.replace(reply, checks=functions.checks)

    def claim(self, query: Query, request: Members) -> Reply:
        """Opens a request with own commits."""
        with self._needing_installation():
            schema = self._found_functions(query).schema
            statement = CLAIM.format(schema=schema, request=self._as_jsonb("request"))
            return _reply_of(*query(statement, {"request": _argument(request)})[0])

    def marks_of(self, claim: str) -> Marks:
        members = json.loads(claim)
        ids = ", ".join([literal(members[name]) for name in ("principal_id", "key", "attempt")])
        call = f"{self._last_schema}.idempotency_mark({ids}"
        return Marks(
            if_written=f"SELECT 1 WHERE {call})",
            always=f"SELECT 1 WHERE {call}, true)",
            unless_locked=f"SELECT 1 WHERE CASE WHEN {SHORT_LOCK_TIMEOUT} THEN {call}, true) END",
        )

    def close(self, query: Query, claim: str, facts: Facts, limits_locks: bool = False) -> Reply:
        """With limits_locks, a wait for a lock fails after wait_timeout."""
        body = BODY_AFTER_LOCK_TIMEOUT.format(1000 * self.wait_timeout) if limits_locks else BODY
        response = self._as_jsonb("response")
        statement = CLOSE.format(schema=self._last_schema, response=response, body=body)
        values = {
            "claim": _argument(claim),
            "response": _argument(facts.members),
            "body": facts.body,
        }
        try:
            return _reply_of(*query(statement, values)[0])
        except Exception as error:
            if sqlstate_of(error) == "IK004":
                raise Doomed(REDIRECT_AFTER_WRITE) from error
            self._check_grant(error)
            raise

    def _as_jsonb(self, parameter: str) -> str:
        """The SQL-only idempotency_jsonb is just a cast that takes longer to plan."""
        if self._is_extension:
            return f"{self._last_schema}.idempotency_jsonb({ARGUMENT % parameter})"
        return f"CAST({ARGUMENT % parameter} AS jsonb)"

    @contextlib.contextmanager
    def _needing_installation(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            self._check_grant(error)
            if sqlstate_of(error) not in MISSING_OBJECT:
                raise
            self._forget()  # they may come back in another schema
            raise self._needs_update(MISSING) from error

    def _check_grant(self, error: Exception) -> None:
        if sqlstate_of(error) == INSUFFICIENT_PRIVILEGE:
            raise MissingGrant(self._role, self._last_schema, message_of(error)) from error

    def _needs_update(self, found: str) -> Doomed:
        how = self._how_to_install
        return Doomed(NEEDS_UPDATE.format(needed=NEEDED_VERSION, found=found, how_to_install=how))

    def _forget(self) -> None:
        self._functions = None

    def _found_functions(self, query: Query) -> Functions:
        """Remembers no failure, so an update of the database needs no restart."""
        if (functions := self._functions) is not None:
            return functions
        if not (found := query(FIND_SCHEMA, {})):
            raise self._needs_update(MISSING)
        ((schema, _, self._role, self._is_extension),) = found
        self._last_schema = schema
        version = _version_in(query, schema)  # fails if the role may not use the schema
        if _is_too_old(version):
            raise self._needs_update(f"this database has version {version}")
        return self._load(query, schema)

    def _load(self, query: Query, schema: str) -> Functions:
        (settings,) = query(SETTINGS.format(schema=schema), {})
        wait_timeout, self.error_url, usual, after_set_constraints = settings
        self.wait_timeout = float(wait_timeout)
        functions = Functions(schema, Checks(usual, after_set_constraints, self._forget))
        self._functions = functions
        return functions


def current_role(query: Query) -> str:
    """Its name, quoted as an identifier."""
    return str(query(ROLE, {})[0][0])


def _argument(value: Members | str) -> str:
    """Writes members or a JSON text in bytea's escape format, which is ASCII and stays readable."""
    text = value if isinstance(value, str) else ENCODER.encode(value)
    utf_8 = text.encode(errors="backslashreplace")
    return NEEDS_ESCAPE.sub(lambda byte: b"\\%o" % ord(byte[0]), utf_8).decode()


def _version_in(query: Query, schema: str) -> str:
    return str(query(VERSION.format(schema=schema), {})[0][0])


def _is_too_old(version: str) -> bool:
    return _numbers_of(version) < _numbers_of(NEEDED_VERSION)


def _numbers_of(version: str) -> list[int]:
    return [int(number) for number in re.findall("[0-9]+", version)]


def _reply_of(
    next_step: str,
    status: int | None,
    headers: bytes | memoryview | None,
    body: bytes | memoryview | None,
    claim: bytes | memoryview | None = None,
    has_deferrable_constraints: bool = False,
) -> Reply:
    content = None if body is None else bytes(body)
    parsed = json.loads(str(headers, "utf-8")) if headers else {}
    claim_text = None if claim is None else bytes(claim).decode()
    return Reply(next_step, status, parsed, content, claim_text, has_deferrable_constraints)
