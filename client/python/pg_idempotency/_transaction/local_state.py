"""Imitates the effects that a COMMIT has and the release of a savepoint lacks.

A COMMIT checks deferred constraints, and ends SET LOCAL. This module also handles SET TRANSACTION,
because a savepoint has no isolation level of its own.
"""

import re
from collections.abc import Mapping

from pg_idempotency._base.failure import sqlstate_of
from pg_idempotency._base.quoting import literal
from pg_idempotency._sql.driver import Driver
from pg_idempotency._sql.sql_text import Text
from pg_idempotency._store.store import Checks
from pg_idempotency._transaction.savepoints import Work

# The SQL-only installation has a constraint of its own, which would find the open key.
CONSTRAINTS = """
SELECT pg_catalog.concat(CAST(connamespace AS pg_catalog.regnamespace), '.',
    pg_catalog.quote_ident(conname))
FROM pg_catalog.pg_constraint
WHERE condeferrable AND conname <> 'idempotency_check_completed'
  AND NOT pg_catalog.pg_is_other_temp_schema(connamespace)
  AND pg_catalog.has_schema_privilege(connamespace, 'USAGE')"""
CHECK_IS_UNUSABLE = ("42501", "42883", "3F000")
OUR_CONSTRAINT = """
SELECT 1 FROM pg_catalog.pg_constraint WHERE conname = 'idempotency_check_completed'"""
ISOLATION_LEVELS = ["READ UNCOMMITTED", "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]
STRICT_LEVELS = ISOLATION_LEVELS[2:]  # PostgreSQL has no level below READ COMMITTED
SET_ISOLATION = re.compile(rf"SET TRANSACTION .*ISOLATION LEVEL ({'|'.join(ISOLATION_LEVELS)})")
NOT_SETTINGS = ("constraints", "transaction", "characteristics", "authorization", "session", "all")


def isolation_level(driver: Driver) -> str:
    ((level,),) = driver.rows("SHOW transaction_isolation")
    return str(level).upper()


def is_stricter(level: str, other: str) -> bool:
    return ISOLATION_LEVELS.index(level) > ISOLATION_LEVELS.index(other)


def level_of_options(options: Mapping[str, object]) -> str | None:
    """The isolation level in execution options of SQLAlchemy, as PostgreSQL spells it."""
    level = options.get("isolation_level")
    return str(level).upper().replace("_", " ") if level else None


def level_set_by(text: Text) -> str | None:
    """The isolation level of the last SET TRANSACTION in a text."""
    matches = (SET_ISOLATION.match(" ".join(one.split())) for one in reversed(text.statements))
    return next((match[1] for match in matches if match), None)


def with_level_of_request(driver: Driver, statement: str) -> str | None:
    """The server refuses SET TRANSACTION in a savepoint even for a weaker level."""
    match = SET_ISOLATION.match(statement)
    if match is None:
        return None
    actual = isolation_level(driver)
    return statement.replace(match[1], actual) if is_stricter(actual, match[1]) else None


class DeferredConstraints:
    """Decides when the server has to check them."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._may_exist = False
        self._checks: Checks | None = None
        self._with_own_modes: set[Work] = set()

    def expect(self, may_exist: bool, checks: Checks | None) -> None:
        self._may_exist, self._checks = may_exist, checks

    def note(self, work: Work, text: Text) -> None:
        self._may_exist |= text.may_make_constraint
        if any(setting.name == "constraints" for setting in text.settings):
            self._with_own_modes.add(work)

    def without_ours(self, statement: str) -> str | None:
        """Returns another statement if this one would check that the key is completed."""
        if statement != "SET CONSTRAINTS ALL IMMEDIATE":
            return None
        if not self._driver.rows(OUR_CONSTRAINT):
            return None
        rows = self._driver.rows(CONSTRAINTS)
        if not rows:
            return "DO $$ BEGIN END $$"
        return f"SET CONSTRAINTS {', '.join(sorted({name for (name,) in rows}))} IMMEDIATE"

    def check_for(self, work: Work) -> str | None:
        """The statement that its commit needs, if any. It restores the initial modes too."""
        if self._checks is None or not self._may_exist or not work.may_write:
            return None
        if work in self._with_own_modes:
            return self._checks.after_set_constraints
        return self._checks.usual

    def is_violation(self, error: BaseException) -> bool:
        """For the error of a check. Somebody may have moved our functions, or revoked a grant."""
        if self._checks is None or sqlstate_of(error) not in CHECK_IS_UNUSABLE:
            return True
        self._checks.forget()
        return False


class LocalSettings:
    """Gives each transaction of the handler its own SET LOCAL, on top of those of the request.

    Without a SET LOCAL it sends nothing.
    """

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._usual: dict[str, str | None] = {}  # the values outside of these transactions
        self._before_request: dict[str, str | None] = {}  # the usual ones that it has replaced
        self._paused: dict[Work, dict[str, str | None]] = {}
        self._active: Work | None = None

    @property
    def are_in_use(self) -> bool:
        return bool(self._usual)

    def before(self, work: Work, text: Text | None) -> None:
        """Call this before each statement of the handler."""
        if work is not self._active:
            self._switch_to(work)
        for name, is_local in text.settings if text and self._driver.is_postgresql else ():
            if not is_local:
                self._usual.pop(name, None)
            elif name not in self._usual and name not in NOT_SETTINGS:
                self._usual.update(self._read([name]))

    def keep_for_request(self) -> None:
        """Makes the values that a statement has just set the usual ones."""
        self._before_request = {**self._usual, **self._before_request}
        self._usual = self._read(list(self._usual))

    def end_request(self) -> None:
        """Our own statements must not run with the role or the timeout of the handler."""
        if self._before_request:
            self._usual.update(self._before_request)
            self._before_request = {}
            self._write({})

    def after_commit(self, work: Work) -> None:
        self._paused.pop(work, None)
        if work is self._active:
            self._active = None
            self._write({})

    def after_rollback(self, work: Work) -> None:
        """The savepoint has brought back the values of its time, which can be another owner's."""
        self._paused.pop(work, None)
        self._active = None
        self._write({})

    def pause_others(self, work: Work) -> None:
        if self._active is not None and self._active is not work:
            self._paused[self._active] = self._read(list(self._usual))
            self._active = None

    def differ_for(self, work: Work) -> bool:
        """Whether another transaction has settings in force that a rollback would disturb."""
        return bool(self._usual) and self._active not in (None, work)

    def _switch_to(self, work: Work) -> None:
        is_usual = self._active is None and work not in self._paused
        self.pause_others(work)
        self._active = work
        if not is_usual:
            self._write(self._paused.pop(work, {}))

    def _read(self, names: list[str]) -> dict[str, str | None]:
        if not names:
            return {}
        calls = (f"pg_catalog.current_setting({literal(name)}, true)" for name in names)
        return dict(zip(names, self._driver.rows(f"SELECT {', '.join(calls)}")[0]))

    def _write(self, own: dict[str, str | None]) -> None:
        # Our role comes first and that of the handler last, because it may lack a privilege.
        names = sorted(self._usual, key=lambda name: name == "role")
        values = [(name, own.get(name, self._usual[name])) for name in names]
        if "role" in self._usual:
            values.insert(0, ("role", self._before_request.get("role", self._usual["role"])))
        calls = [f"pg_catalog.set_config({literal(n)}, {literal(v)}, true)" for n, v in values]
        if calls:
            self._driver.rows(f"SELECT {', '.join(calls)}")
