"""Reads the SQL of a handler far enough to know its effect on the transaction of the request."""
from __future__ import annotations

import functools
import re

QUOTES_AND_COMMENTS = re.compile(
    r"""
      --[^\n]*
    | /\*.*?\*/
    | (?<![\w$])[eE]'(?:[^'\\]|\\.|'')*'
    | '[^']*'
    | "[^"]*"
    | (?<![\w$])(\$(?:[^\W\d]\w*)?\$).*?\1
    """,
    re.VERBOSE | re.DOTALL,
)
FUNCTION_BODY = re.compile(r"\bBEGIN\s+ATOMIC\b.*?;\s*END\b", re.DOTALL)
ROLLBACK_TO = re.compile(r"ROLLBACK(\s+(WORK|TRANSACTION))?\s+TO\b")
TRANSACTION_END = re.compile(r"(COMMIT|END|ROLLBACK|ABORT|PREPARE\s+TRANSACTION)\b")
QUERY = re.compile(r"[(\s]*(SELECT|WITH|VALUES|TABLE|SHOW|SET|RESET|EXPLAIN|BEGIN)\b")
CHANGE = re.compile(r"\b(INSERT|DELETE|MERGE|INTO)\b|\bUPDATE\b.*\bSET\b", re.DOTALL)
# These words often come before a parenthesis, and none of them is a function that writes.
HARMLESS = "AND|ANY|AS|CAST|COALESCE|COUNT|EXISTS|FROM|IN|JOIN|MAX|MIN|NOT|ON|OR|SELECT|SUM|WHERE"
FUNCTION_CALL = re.compile(rf"\b(?!(?:{HARMLESS})\b)\w+\s*\(")

ENDS_TRANSACTION = (
    "The handler sent COMMIT or ROLLBACK as SQL, which would end the transaction of the request. "
    "Use transaction.atomic() in Django, or commit() and rollback() in SQLAlchemy."
)


class Text:
    """The SQL of one call of the driver. It can have several statements."""

    def __init__(self, sql: str) -> None:
        code = QUOTES_AND_COMMENTS.sub(_placeholder, sql).upper()
        parts = FUNCTION_BODY.sub(" ", code).split(";")
        self._statements = [part.strip() for part in parts if part.strip()]

    @property
    def ends_transaction(self) -> bool:
        return any(
            TRANSACTION_END.match(statement) and not ROLLBACK_TO.match(statement)
            for statement in self._statements
        )

    @property
    def returns_to_savepoint(self) -> bool:
        return any(ROLLBACK_TO.match(statement) for statement in self._statements)

    @property
    def controls_savepoints(self) -> bool:
        return self.returns_to_savepoint or any(
            statement.startswith(("SAVEPOINT", "RELEASE")) for statement in self._statements
        )

    @functools.cached_property
    def writes(self) -> bool | None:
        """None means that only the server knows, because a query calls a function."""
        if any(not QUERY.match(part) or CHANGE.search(part) for part in self._statements):
            return True
        if any(FUNCTION_CALL.search(part) for part in self._statements):
            return None
        return False


def _placeholder(match: re.Match[str]) -> str:
    """A comment becomes a space. A quoted text or name becomes a word that means nothing."""
    return " " if match.group().startswith(("--", "/*")) else " _ "
