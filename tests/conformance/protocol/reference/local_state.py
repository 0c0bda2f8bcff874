"""The effects of a COMMIT that the release of a savepoint lacks."""
import re

from sql_text import statements_of
from store import Connection

# A lock with an objsubid above 2 belongs to Citus.
KEEP_ADVISORY_LOCKS = """
SELECT CASE
  WHEN objsubid = 1 AND mode = 'ShareLock' THEN pg_advisory_xact_lock_shared(whole)
  WHEN objsubid = 1 THEN pg_advisory_xact_lock(whole)
  WHEN mode = 'ShareLock' THEN pg_advisory_xact_lock_shared(classid::integer, objid::integer)
  ELSE pg_advisory_xact_lock(classid::integer, objid::integer) END
FROM pg_catalog.pg_locks, CAST(classid::bigint << 32 | objid::bigint AS bigint) AS whole
WHERE locktype = 'advisory' AND pid = pg_backend_pid() AND objsubid <= 2"""

SET = re.compile(r"(?:RE)?SET (LOCAL |SESSION )?(TIME ZONE|[\w.]+\b(?!\.))")
SET_CONFIG = re.compile(r"set_config\('([\w.]+)', *'[^']*', *(true|false)\)", re.IGNORECASE)
ALIASES = {"time zone": "timezone", "schema": "search_path", "names": "client_encoding"}


class Unreadable(Exception):
    """The library cannot tell which settings a text changes, or for how long."""


def only_sets(text: str) -> bool:
    pattern = r"(RE)?SET .*|SELECT (PG_CATALOG\.)?SET_CONFIG\([^()]*\)"
    return all(re.fullmatch(pattern, statement) for statement in statements_of(text))


def settings_of(text: str) -> list[tuple[str, bool]]:
    """Returns the name of each setting that the text changes, and whether that change is local."""
    calls = SET_CONFIG.findall(text)
    statements = statements_of(text)
    if len(calls) != sum(statement.count("SET_CONFIG") for statement in statements):
        raise Unreadable("pass literals to set_config")
    settings = [(name.lower(), is_local.lower() == "true") for name, is_local in calls]
    for statement in statements:
        if not statement.startswith(("SET ", "RESET ")) or statement.startswith("SET CONSTRAINTS"):
            continue
        found = SET.match(statement)
        if found is None or found[2] in ("LOCAL", "SESSION", "TRANSACTION", "ALL"):
            raise Unreadable(f"the library cannot end {statement}")
        name = found[2].lower()
        settings.append((ALIASES.get(name, name), found[1] == "LOCAL "))
    return settings


class LocalSettings:
    """The values from before each SET LOCAL of one transaction of the handler."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._before: dict[str, str | None] = {}

    def note(self, text: str) -> None:
        """Call this before the text runs."""
        settings = settings_of(text)
        for name, is_local in settings:
            if is_local and name not in self._before:
                query = "SELECT pg_catalog.current_setting(%s, true)"
                [(self._before[name],)] = self._connection.execute(query, [name]).fetchall()
        for name, is_local in settings:
            if not is_local and name in self._before:
                raise Unreadable(f"{name} is set for the transaction and for the session")

    def end(self) -> None:
        # The role comes first, because that of the handler may not change the others.
        for name in sorted(self._before, key=lambda name: name != "role"):
            call = "SELECT pg_catalog.set_config(%s, %s, true)"
            self._connection.execute(call, [name, self._before[name]])
