"""Reads the SQL of a handler far enough to know its effect on the transaction of the request."""

import enum
import functools
import re
from collections.abc import Callable, Iterator
from typing import NamedTuple

QUOTES_AND_COMMENTS = re.compile(
    r"""
      --[^\n\r]*
    | /\*  # comments nest, so _end_of_comment() finds the rest
    | (?<![\w$])[eE]'(?:[^'\\]|\\.|'')*'
    | '[^']*'
    | (?:"[^"]*")+
    | (?<![\w$])(\$(?:[^\W\d]\w*)?\$).*?\1
    """,
    re.VERBOSE | re.DOTALL,
)
COMMENT_MARK = re.compile(r"/\*|\*/")
FUNCTION_BODY = re.compile(r"\bBEGIN\s+ATOMIC\b.*?;\s*END\b", re.DOTALL)
ROLLBACK_TO = re.compile(r"ROLLBACK(\s+(WORK|TRANSACTION))?\s+TO\b")
TRANSACTION_END = re.compile(r"(COMMIT|END|ROLLBACK|ABORT|PREPARE\s+TRANSACTION)\b")
TRANSACTION_START = re.compile(r"(BEGIN|START\s+TRANSACTION)\b")
SAVEPOINT_COMMAND = re.compile(r"(SAVEPOINT|RELEASE|ROLLBACK)\b.*?(\S+)\Z", re.DOTALL)
QUOTED_NAME = "QUOTED_NAME_"
SETTING = re.compile(r"(?:RE)?SET\s+(LOCAL\s+|SESSION\s+)?(TIME\s+ZONE|[\w$]+(?:\s*\.\s*[\w$]+)*)")
SETTING_ALIASES = {"schema": "search_path", "names": "client_encoding"}
SET_CONFIG = re.compile(r"set_config\s*\(\s*(?:(?='([\w.]+)'))?", re.IGNORECASE)
FALSE = ("false", "'false'", "'f'", "'no'", "'n'", "'off'", "'0'")
SETTING_CALL = re.compile(r"(\*\s*FROM\s+)?(PG_CATALOG\s*\.\s*)?SET_CONFIG\s*\(")
FROM_AFTER_CALL = re.compile(r"\)[^()]*\bFROM\b")
PUNCTUATION = re.compile(r"([(),])")
QUERY = re.compile(
    r"[(\s]*(SELECT|WITH|VALUES|TABLE|SHOW|SET|RESET|EXPLAIN|BEGIN|DECLARE|FETCH|CLOSE)\b"
)
CHANGE = re.compile(r"\b(INSERT|DELETE|MERGE|INTO|PG_NOTIFY)\b|\bUPDATE\b.*\bSET\b", re.DOTALL)
# These words often come before a parenthesis, and none of them is a function that writes.
HARMLESS = "AND|ANY|AS|CAST|COALESCE|COUNT|EXISTS|FROM|IN|JOIN|MAX|MIN|NOT|ON|OR|SELECT|SUM|WHERE"
FUNCTION_CALL = re.compile(rf"\b(?!(?:{HARMLESS})\b)\w+\s*\(")
ONLY_CALLS = re.compile(r"\s*(?:SELECT|CALL)\s+([\w.]+)\s*\((?!.*\bFROM\b)", re.I | re.DOTALL)
MAY_MAKE_CONSTRAINT = re.compile(r"(CREATE|ALTER|DO|CALL)\b")
ROW_LOCK = re.compile(r"\bFOR\s+(UPDATE|SHARE|NO|KEY)\b")
# These have the same effect between BEGIN and COMMIT.
WRAPPABLE = re.compile(r"[(\s]*(SELECT|INSERT|UPDATE|DELETE|MERGE|WITH|VALUES|TABLE|EXPLAIN)\b")
WITHOUT_EFFECT = re.compile(
    r"(SET|RESET|SHOW|LISTEN|UNLISTEN|SAVEPOINT|RELEASE|ROLLBACK|LOCK|DEALLOCATE|DISCARD)\b"
)
# The server sends a notification and fills a held cursor during COMMIT, after it has been asked
# whether the transaction has written.
ACTS_AT_COMMIT = re.compile(r"\ANOTIFY\b|\bPG_NOTIFY\b|\ADECLARE\b.*\bWITH\s+HOLD\b", re.DOTALL)
CACHED_TEXTS = 500
CACHED_LENGTH = 10_000  # characters


class Writes(enum.Enum):
    """Whether a statement, or all statements of a savepoint, have changed the database."""

    NO = enum.auto()
    MAYBE = enum.auto()  # only the server knows, or a rollback has something else to undo
    YES = enum.auto()


class SavepointCommand(NamedTuple):
    verb: str  # SAVEPOINT, RELEASE or ROLLBACK
    name: str  # as the server compares it


class Setting(NamedTuple):
    name: str
    is_local: bool


class Piece(NamedTuple):
    """A string, a quoted name, a comment, or the text between them."""

    source: str
    code: str  # with a placeholder for each of the first three


class Text:
    """The SQL of one call of the driver. It can have several statements."""

    def __init__(self, sql: str) -> None:
        self.sql = sql
        code = "".join(piece.code for piece in _pieces_of(sql)).upper()
        parts = FUNCTION_BODY.sub(" ", code).split(";")
        # In upper case, without comments and strings.
        self.statements = [part.strip() for part in parts if part.strip()]

    @functools.cached_property
    def begins_transaction(self) -> bool:
        return any(TRANSACTION_START.match(statement) for statement in self.statements)

    @functools.cached_property
    def ends_transaction(self) -> bool:
        return any(
            TRANSACTION_END.match(statement) and not ROLLBACK_TO.match(statement)
            for statement in self.statements
        )

    @functools.cached_property
    def locks_rows(self) -> bool:
        return any(ROW_LOCK.search(statement) for statement in self.statements)

    @functools.cached_property
    def acts_at_commit(self) -> bool:
        return any(ACTS_AT_COMMIT.search(statement) for statement in self.statements)

    @functools.cached_property
    def is_without_effect(self) -> bool:
        return all(WITHOUT_EFFECT.match(statement) for statement in self.statements)

    @functools.cached_property
    def is_wrappable(self) -> bool:
        return len(self.statements) == 1 and bool(WRAPPABLE.match(self.statements[0]))

    @functools.cached_property
    def is_plain_read(self) -> bool:
        """Whether it is a query that calls no function. It can still write through a view."""
        return self.is_wrappable and self.writes is Writes.NO and not self.locks_rows

    @functools.cached_property
    def changes_rows(self) -> bool:
        return self.writes is Writes.YES and not (self.begins_transaction or self.ends_transaction)

    @functools.cached_property
    def may_make_constraint(self) -> bool:
        return any(MAY_MAKE_CONSTRAINT.match(statement) for statement in self.statements)

    @functools.cached_property
    def releases_advisory_lock(self) -> bool:
        return "pg_advisory_unlock" in self.sql.lower()

    @functools.cached_property
    def only_sets(self) -> bool:
        """Whether it has nothing but statements such as SET LOCAL and SELECT set_config()."""
        are_settings = (
            SETTING.match(one) or _selects_only_settings(one) for one in self.statements
        )
        return all(are_settings) and self.writes is not Writes.YES

    @functools.cached_property
    def starts_with_rollback_to(self) -> bool:
        """Only such a text can run in a transaction that has failed."""
        return any(ROLLBACK_TO.match(statement) for statement in self.statements[:1])

    def replacing(self, substitute_for: Callable[[str], str | None]) -> str | None:
        """Returns the SQL with other statements, or None if substitute_for() has none.

        That function gets each statement in upper case, without its comments and strings.
        """
        statements = [Piece("", "")]
        for piece in _pieces_of(self.sql):
            is_plain = piece.source == piece.code
            first, *others = [Piece(p, p) for p in piece.code.split(";")] if is_plain else [piece]
            last = statements.pop()
            statements += [Piece(last.source + first.source, last.code + first.code), *others]
        substitutes = [substitute_for(" ".join(one.code.upper().split())) for one in statements]
        if not any(substitutes):
            return None
        return ";".join(new or old.source for new, old in zip(substitutes, statements))

    @functools.cached_property
    def savepoint_commands(self) -> list[SavepointCommand]:
        matches = (SAVEPOINT_COMMAND.match(statement) for statement in self.statements)
        return [SavepointCommand(match[1], _name_of(match[2])) for match in matches if match]

    @functools.cached_property
    def settings(self) -> list[Setting]:
        """The settings that it changes. SET CONSTRAINTS and SET TRANSACTION count by that word."""
        matches = (SETTING.match(statement) for statement in self.statements)
        found = [_setting_of(match) for match in matches if match]
        if any("SET_CONFIG" in statement for statement in self.statements):
            for call in SET_CONFIG.finditer(self.sql):
                # If the name is a parameter, assume one of those that decide where a write goes.
                names = [call[1].lower()] if call[1] else ["role", "search_path"]
                is_local = _items_of(self.sql[call.end() :])[-1].lower() not in FALSE
                found += [Setting(name, is_local) for name in names]
        return found

    @functools.cached_property
    def writes(self) -> Writes:
        parts = [part for part in self.statements if not SAVEPOINT_COMMAND.match(part)]
        if any(not QUERY.match(part) or CHANGE.search(part) for part in parts):
            return Writes.YES
        if self.settings or any(FUNCTION_CALL.search(part) for part in parts):
            return Writes.MAYBE
        return Writes.NO


def text_of(sql: str) -> Text:
    """Handlers repeat their statements, so it keeps the latest ones with all that
    they have read.
    """
    return _cached_text_of(sql) if len(sql) <= CACHED_LENGTH else Text(sql)


_cached_text_of = functools.lru_cache(maxsize=CACHED_TEXTS)(Text)


def either_writes(first: Writes, second: Writes) -> Writes:
    if Writes.YES in (first, second):
        return Writes.YES
    if Writes.MAYBE in (first, second):
        return Writes.MAYBE
    return Writes.NO


def _selects_only_settings(statement: str) -> bool:
    """Whether each column is a call of set_config(). Its arguments can come from a table."""
    if not statement.startswith("SELECT"):
        return False
    for column in _items_of(statement[len("SELECT") :]):
        if not SETTING_CALL.match(column):
            return False
        if FROM_AFTER_CALL.search(column):  # the other items are tables
            break
    return True


def _items_of(sql: str) -> list[str]:
    """Splits a list at its own commas. It ends with a parenthesis that it has not opened."""
    items, depth = [""], 0
    for token in _tokens_of(sql):
        depth += {"(": 1, ")": -1}.get(token, 0)
        if depth < 0:
            break
        if token == "," and depth == 0:
            items.append("")
        else:
            items[-1] += token
    return [item.strip() for item in items]


def _tokens_of(sql: str) -> Iterator[str]:
    """Each parenthesis and comma outside of quotes, and the text between them without comments."""
    for piece in _pieces_of(sql):
        if piece.source == piece.code:
            yield from PUNCTUATION.split(piece.source)
        else:
            yield " " if piece.code.isspace() else piece.source


def _pieces_of(sql: str) -> Iterator[Piece]:
    position = 0
    while match := QUOTES_AND_COMMENTS.search(sql, position):
        start = match.start()
        yield Piece(sql[position:start], sql[position:start])
        position = _end_of_comment(sql, start) if match.group() == "/*" else match.end()
        yield Piece(sql[start:position], _placeholder(match.group()))
    yield Piece(sql[position:], sql[position:])


def _end_of_comment(sql: str, start: int) -> int:
    depth = 0
    for mark in COMMENT_MARK.finditer(sql, start):
        depth += 1 if mark.group() == "/*" else -1
        if depth == 0:
            return mark.end()
    return len(sql)


def _placeholder(text: str) -> str:
    """A comment becomes a space, a string a word that means nothing, and a quoted name a word."""
    if text.startswith('"'):
        name = text[1:-1].replace('""', '"')
        return f" {QUOTED_NAME}{name.encode(errors='replace').hex()} "
    return " " if text.startswith(("--", "/*")) else " _ "


def _name_of(word: str) -> str:
    if word.startswith(QUOTED_NAME):
        return bytes.fromhex(word[len(QUOTED_NAME) :]).decode()[:63]
    return word.lower()[:63]


def _setting_of(match: re.Match[str]) -> Setting:
    name = ".".join(_name_of("".join(part.split())) for part in match[2].split("."))
    is_local = (match[1] or "").startswith("LOCAL")
    return Setting(SETTING_ALIASES.get(name, name), is_local)
