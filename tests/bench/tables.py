"""What the tables of the benchmark compare, and what docs/benchmarks.md shows of them."""

from dataclasses import dataclass, replace
from typing import Literal

from services import NO_KEY

Metric = Literal["cpu", "latency", "round trips"]


@dataclass(frozen=True)
class Variant:
    """A service, and the requests that it gets."""

    library: str
    way: str = "one transaction"
    mode: Literal["autocommit", "transaction"] = "autocommit"
    is_sql_only: bool = False
    keys: Literal["new", "repeated", "none"] = "new"
    is_copy: bool = False  # a second process, although another variant has the same service

    def baseline(self) -> "Variant":
        """The same service and handler, without a key and without any library for keys."""
        return Variant(self.library, NO_KEY, self.mode, keys="none")


@dataclass(frozen=True)
class Setting:
    """The load. All variants with the same setting take turns."""

    handler: str = "typical"
    request_bytes: int = 0  # beyond the smallest request
    clients: int = 4
    delay: float = 0  # seconds that the network adds to a round trip
    # Waiting costs CPU time too. A handler in autocommit would pay that three times without a
    # key, and only once in our transaction, so no setting for CPU time waits.
    waits_for_disk: bool = False
    rounds: int = 4


TYPICAL = Setting(rounds=6)
FAR = Setting(clients=1, delay=0.0005, waits_for_disk=True, rounds=6)


@dataclass(frozen=True)
class Figure:
    """A cell that compares a variant with its baseline."""

    variant: Variant
    setting: Setting = TYPICAL
    metric: Metric = "cpu"
    is_amount: bool = False  # the difference in microseconds, and not the factor


@dataclass(frozen=True)
class Excerpt:
    """The titles of the rows and columns that the page shows of a table."""

    rows: list[str]
    columns: list[str]


Row = list[str | Figure]

EXPRESS = Variant("Express")
DJANGO = Variant("Django")
STAGE = Variant("libpq", "Stage", "transaction")
FASTAPI = Variant("FastAPI", mode="transaction")
RAILS = Variant("Rails")
LIBPQXX = Variant("libpqxx", mode="transaction")
MARKS_FIRST = replace(LIBPQXX, way="AtMostOnce")
GO = Variant("Go", mode="transaction")
GO_MARKS_FIRST = replace(GO, way="AtMostOnce")
OWN = "own commits"
# The columns of the first table, and the libraries whose figures go there.
COLUMNS = {
    "Express": ("Express", "postgres.js"),
    "Django": ("Django", "psycopg"),
    "libpq": ("libpq",),
    "libpqxx": ("libpqxx",),
    "Go": ("Go",),
}


def peers(title: str, guarantee: str, variants: list[Variant]) -> Row:
    row: Row = [title, guarantee]
    for libraries in COLUMNS.values():
        figures = [Figure(one) for one in variants if one.library in libraries]
        row.append(figures[0] if figures else "")
    return row


def on_managed_server(variants: list[Variant]) -> list[Variant]:
    return [replace(one, is_sql_only=True) for one in variants]


def loads(title: str, variant: Variant) -> Row:
    return [
        title,
        Figure(variant, is_amount=True),
        Figure(variant),
        Figure(variant, Setting("smallest")),
        Figure(variant, Setting(request_bytes=20_000)),
        Figure(variant, Setting("large_response")),
        Figure(variant, FAR, "round trips"),
        Figure(variant, FAR, "latency"),
    ]


ATOMIC = [EXPRESS, DJANGO, STAGE, LIBPQXX, GO]
MARKING_FIRST = [MARKS_FIRST, GO_MARKS_FIRST]
OWN_COMMITS = [replace(one, way=OWN) for one in (EXPRESS, DJANGO, LIBPQXX)]
WITHOUT_KEY = [replace(one, keys="none") for one in (*OWN_COMMITS, STAGE, GO_MARKS_FIRST)]
# The true factor of these variants is 1, so their row shows the error of the method.
COPIES_OF_BASELINES = [replace(one.baseline(), is_copy=True) for one in WITHOUT_KEY]
# What libraries.py counts: plain SQL, our two functions, and each library in its default mode.
COUNTED = {
    "SQL by hand, on our table": replace(STAGE, way="SQL on our table"),
    "begin and complete": replace(STAGE, way="begin and complete"),
    "The same with `idempotency_jsonb`": replace(
        STAGE, way="begin and complete with idempotency_jsonb"
    ),
    "`Stage`": STAGE,
    "`AtMostOnce`": MARKS_FIRST,
    "libpqxx": replace(LIBPQXX, way=OWN),
    "Go": GO_MARKS_FIRST,
    "Java": Variant("Java", "AtMostOnce", "transaction"),
    "Express": replace(EXPRESS, way=OWN),
    "Django": replace(DJANGO, way=OWN),
    "Django with nothing prepared": Variant("Django with nothing prepared", OWN),
    "Flask": Variant("Flask", OWN, "transaction"),
    "FastAPI": replace(FASTAPI, way=OWN),
    "Rails": replace(RAILS, way=OWN),
}
ONCE = "writes exactly once"
AT_MOST_ONCE = "never repeats a write, but may not finish"
REFUSED = "is refused"

TABLES: dict[str, list[Row]] = {
    "peers": [
        ["CPU time", "After a crash, the retry", *COLUMNS],
        peers(
            "A library on Redis",
            "writes again, or stays blocked",
            [replace(one, way="Redis") for one in (EXPRESS, DJANGO)],
        ),
        peers(
            "SQL by hand",
            ONCE,
            [replace(one, way="SQL by hand") for one in (EXPRESS, DJANGO, STAGE)],
        ),
        peers("SQL by hand, on our table", ONCE, [replace(STAGE, way="SQL on our table")]),
        peers(
            "SQL by hand, on our table, with `idempotency_jsonb`",
            ONCE,
            [replace(STAGE, way="SQL on our table with idempotency_jsonb")],
        ),
        peers(
            "**`idempotency_begin` and `idempotency_complete`**",
            ONCE,
            [replace(STAGE, way="begin and complete")],
        ),
        peers(
            "**The same with `idempotency_jsonb`**",
            ONCE,
            [replace(STAGE, way="begin and complete with idempotency_jsonb")],
        ),
        peers(
            "**Our function to copy**",
            ONCE,
            [Variant(library, "function") for library in ("postgres.js", "psycopg")],
        ),
        peers("**One transaction**", ONCE, ATOMIC),
        peers("**Own commits**", AT_MOST_ONCE, OWN_COMMITS),
        peers("**Marking first**", REFUSED, MARKING_FIRST),
        peers("**One transaction**, SQL-only", ONCE, on_managed_server(ATOMIC)),
        peers("**Own commits**, SQL-only", AT_MOST_ONCE, on_managed_server(OWN_COMMITS)),
        peers("**Marking first**, SQL-only", REFUSED, on_managed_server(MARKING_FIRST)),
        peers("Our replay", "", [replace(one, keys="repeated") for one in ATOMIC]),
        peers("Our library, but no key", "", WITHOUT_KEY),
        peers("A copy of the baseline", "", COPIES_OF_BASELINES),
    ],
    "loads": [
        [
            *("CPU time", "typical, added µs", "typical", "smallest write"),
            *("request of 20 KB", "response of 20 KB", "Round trips", "Latency"),
        ],
        loads("`Stage`", STAGE),
        loads("`AtMostOnce`", MARKS_FIRST),
        loads("libpqxx", LIBPQXX),
        loads("libpqxx, own commits", replace(LIBPQXX, way=OWN)),
        loads("Go", GO),
        loads("Go, marking first", GO_MARKS_FIRST),
        loads("Express", EXPRESS),
        loads("Express, own commits", replace(EXPRESS, way=OWN)),
        loads("Django", DJANGO),
        loads("Django, own commits", replace(DJANGO, way=OWN)),
        loads("Django with psycopg 2", Variant("Django with psycopg 2")),
        loads("Flask, own commits", COUNTED["Flask"]),
        loads("FastAPI", FASTAPI),
        loads("FastAPI, own commits", replace(FASTAPI, way=OWN)),
        loads("Rails", RAILS),
        loads("Rails, own commits", replace(RAILS, way=OWN)),
    ],
}
# Each excerpt goes into the block of the page that has its table's name.
EXCERPTS = {
    "peers": Excerpt(
        rows=[
            "A library on Redis",
            "SQL by hand",
            "SQL by hand, on our table",
            "**`idempotency_begin` and `idempotency_complete`**",
            "**The same with `idempotency_jsonb`**",
            *("**One transaction**", "**Own commits**", "**Marking first**"),
            "**One transaction**, SQL-only",
            "**Own commits**, SQL-only",
            "**Marking first**, SQL-only",
            "Our replay",
            "Our library, but no key",
        ],
        columns=["libpq", "Express", "Django", "Go"],
    ),
    "loads": Excerpt(
        rows=[
            *("`Stage`", "`AtMostOnce`", "Go, marking first", "Express, own commits"),
            *("Django, own commits", "Flask, own commits", "FastAPI, own commits"),
            "Rails, own commits",
        ],
        columns=["typical, added µs", "smallest write", "Round trips", "Latency"],
    ),
}


def figures_of(rows: list[Row]) -> list[Figure]:
    return [cell for row in rows for cell in row if isinstance(cell, Figure)]
