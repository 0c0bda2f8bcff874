"""What the tables of docs/benchmarks/README.md compare."""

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


TYPICAL = Setting(rounds=10)
FAR = Setting(clients=1, delay=0.0005, waits_for_disk=True, rounds=2)


@dataclass(frozen=True)
class Figure:
    """A cell that compares a variant with its baseline."""

    variant: Variant
    setting: Setting = TYPICAL
    metric: Metric = "cpu"


Row = list[str | Figure]

EXPRESS = Variant("Express")
DJANGO = Variant("Django")
STAGE = Variant("libpq", "Stage", "transaction")
FASTAPI = Variant("FastAPI", mode="transaction")
RAILS = Variant("Rails")
OWN = "own commits"


def peers(title: str, guarantee: str, variants: list[Variant]) -> Row:
    """The variants are those of Express, Django and, if it has this way, C++."""
    missing = [""] * (3 - len(variants))
    return [title, guarantee, *map(Figure, variants), *missing]


def loads(title: str, variant: Variant) -> Row:
    return [
        title,
        Figure(variant),
        Figure(variant, Setting("smallest")),
        Figure(variant, Setting(request_bytes=20_000)),
        Figure(variant, Setting("large_response")),
        Figure(variant, FAR, "round trips"),
        Figure(variant, FAR, "latency"),
    ]


ATOMIC = [EXPRESS, DJANGO, STAGE]
OWN_COMMITS = [replace(EXPRESS, way=OWN), replace(DJANGO, way=OWN)]
ONCE = "writes exactly once"
AT_MOST_ONCE = "never repeats a write, but may not finish"

# Each table goes into the block of the page that has its name.
TABLES: dict[str, list[Row]] = {
    "peers": [
        ["CPU time", "After a crash, the retry", "Express", "Django", "C++"],
        peers(
            "A library on Redis",
            "writes again, or stays blocked",
            [replace(one, way="Redis") for one in (EXPRESS, DJANGO)],
        ),
        peers("SQL by hand", ONCE, [replace(one, way="SQL by hand") for one in ATOMIC]),
        peers(
            "**Our function to copy**",
            ONCE,
            [Variant(library, "function") for library in ("postgres.js", "psycopg")],
        ),
        peers("**One transaction**", ONCE, ATOMIC),
        peers("**Own commits**", AT_MOST_ONCE, OWN_COMMITS),
        peers(
            "**One transaction**, managed server",
            ONCE,
            [replace(one, is_sql_only=True) for one in ATOMIC],
        ),
        peers(
            "**Own commits**, managed server",
            AT_MOST_ONCE,
            [replace(one, is_sql_only=True) for one in OWN_COMMITS],
        ),
        peers("Our replay", "", [replace(one, keys="repeated") for one in ATOMIC]),
        peers(
            "Our library, but no key",
            "",
            [replace(one, keys="none") for one in (*OWN_COMMITS, STAGE)],
        ),
    ],
    "loads": [
        [
            *("CPU time", "typical", "smallest write", "request of 20 KB", "response of 20 KB"),
            *("Round trips", "Latency"),
        ],
        loads("`Stage`", STAGE),
        loads("libpqxx", Variant("libpqxx", mode="transaction")),
        loads("Express", EXPRESS),
        loads("Express, own commits", replace(EXPRESS, way=OWN)),
        loads("Django", DJANGO),
        loads("Django, own commits", replace(DJANGO, way=OWN)),
        loads("Django with psycopg 2", Variant("Django with psycopg 2")),
        loads("FastAPI", FASTAPI),
        loads("FastAPI, own commits", replace(FASTAPI, way=OWN)),
        loads("Rails", RAILS),
        loads("Rails, own commits", replace(RAILS, way=OWN)),
    ],
}


def figures_of(rows: list[Row]) -> list[Figure]:
    return [cell for row in rows for cell in row if isinstance(cell, Figure)]
