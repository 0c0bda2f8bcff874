"""Marks the key before code uses the driver's connection directly, where we see no statements."""

from collections.abc import Callable
from typing import Any

from pg_idempotency._own_commits.watcher import Watcher

# The members of a connection of psycopg 2 or 3 that lead to no statement.
FACTS = {
    *("autocommit", "broken", "closed", "dsn", "encoding", "info", "isolation_level", "notices"),
    *("protocol_version", "server_version", "status"),
    *("get_backend_pid", "get_dsn_parameters", "get_parameter_status", "get_transaction_status"),
}


def mark_for(watcher: Watcher, module: str) -> None:
    """Marks before a module uses the connection, and tells the operator which one it was."""
    watcher.log.warn(
        f"counts as having written, because {module} used the connection of the driver, where the "
        "package sees no statements. So a retry after a failure gets outcome_unknown. If that "
        "module only reads, let it use a Django cursor or an SQLAlchemy Connection."
    )
    watcher.mark_first()


class StandIn:
    """Takes the place of a connection, so that asking for its host or its state is no write."""

    _native: Any
    _before_use: Callable[[], None]

    def __init__(self, native: Any, before_use: Callable[[], None]) -> None:
        vars(self).update(_native=native, _before_use=before_use)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """The helpers of psycopg ask isinstance()."""
        return self._native.__class__  # type: ignore[no-any-return]

    def __getattr__(self, name: str) -> Any:
        member = getattr(self._native, name)
        if name not in FACTS:
            self._before_use()
        return member

    def __setattr__(self, name: str, value: object) -> None:
        self._before_use()
        setattr(self._native, name, value)

    def __enter__(self) -> Any:
        self._before_use()
        return self._native.__enter__()

    def __exit__(self, *error: object) -> Any:
        return self._native.__exit__(*error)

    def __eq__(self, other: object) -> bool:
        return bool(other == self._native)

    def __hash__(self) -> int:
        return hash(self._native)
