"""What the tables of docs/benchmarks/README.md compare."""

from dataclasses import dataclass, replace
from typing import Literal

from services import NO_KEY

Metric = Literal["cpu", "latency", "wal"]


@dataclass(frozen=True)
class Variant:
    """A service, and the requests that it gets."""

    library: str
    way: str = "one transaction"
    mode: Literal["autocommit", "transaction"] = "transaction"
    is_sql_only: bool = False
    repeats_key: bool = False
    status: int = 201


@dataclass(frozen=True)
class Row:
    title: str
    variant: Variant
    baseline: Variant


@dataclass(frozen=True)
class Setting:
    handler: str
    seconds: float  # of all variants together, in one run
    clients: int = 1
    users: int = 100
    delay: float = 0  # seconds that the network adds to a round trip
    untouched_keys: int = 0
    waits_for_disk: bool = False


@dataclass(frozen=True)
class Column:
    title: str
    metric: Metric
    setting: Setting
    plot: str | None = None  # the name of its file


@dataclass(frozen=True)
class Table:
    name: str  # of its block in the page
    burst: float  # seconds until the next variant has its turn
    rows: list[Row]
    columns: list[Column]
    has_round_trips: bool = False

    def variants(self) -> list[Variant]:
        """Each once, and close to its baseline."""
        return list(dict.fromkeys(one for row in self.rows for one in (row.baseline, row.variant)))


def row(title: str, variant: Variant) -> Row:
    """The baseline is the same service and handler, without a key and without our library."""
    return Row(title, variant, Variant(variant.library, NO_KEY, variant.mode))


def only_a_transaction(variant: Variant) -> Row:
    baseline = replace(variant, way=NO_KEY)
    title = f"{variant.library}, no key but a transaction"
    return Row(title, replace(baseline, mode="transaction"), baseline)


STAGE = Variant("libpq", "Stage")
LIBPQXX = Variant("libpqxx")
EXPRESS = Variant("Express", mode="autocommit")
DJANGO = Variant("Django", mode="autocommit")
FASTAPI = Variant("FastAPI")
RAILS = Variant("Rails", mode="autocommit")
DELAY = 0.0005

NEAR = Setting("typical", seconds=16, waits_for_disk=True)
TYPICAL = Table(
    "typical",
    burst=0.1,
    has_round_trips=True,
    rows=[
        row("C++, `Stage`", STAGE),
        row("C++, libpqxx", LIBPQXX),
        row("Express", EXPRESS),
        row("Express, SQL-only", replace(EXPRESS, is_sql_only=True)),
        row("Express, own commits", replace(EXPRESS, way="own commits")),
        row("Django", DJANGO),
        row("Django, `atomic`", replace(DJANGO, mode="transaction")),
        row("Django, own commits", replace(DJANGO, way="own commits")),
        row("FastAPI", FASTAPI),
        row("Rails", RAILS),
    ],
    columns=[
        Column("CPU time", "cpu", NEAR, plot="cpu.svg"),
        Column("latency", "latency", NEAR),
        Column(
            "latency with a delay of 0.5 ms",
            "latency",
            replace(NEAR, seconds=11, delay=DELAY),
            plot="latency.svg",
        ),
        Column("CPU time beside 200 foreign keys", "cpu", replace(NEAR, seconds=13, untouched_keys=200)),
    ],
)

BUSY = Setting("smallest", seconds=4.5, clients=8)
SMALLEST = Table(
    "smallest",
    burst=0.04,
    rows=[
        row("SQL by hand", Variant("libpq", "SQL by hand")),
        row("SQL by hand, with expiry", Variant("libpq", "SQL by hand, with expiry")),
        row("`idempotency_begin`, `idempotency_complete`", Variant("libpq", "begin and complete")),
        row("`idempotency_save_final`", Variant("libpq", "save_final", status=422)),
        row("protocol", Variant("libpq", "protocol")),
        row("protocol, SQL-only", Variant("libpq", "protocol", is_sql_only=True)),
        row("`Stage`", STAGE),
        row("`Stage`, one statement", replace(STAGE, way="one statement")),
        row("`Stage`, retries", replace(STAGE, repeats_key=True)),
        row("libpqxx", LIBPQXX),
    ],
    columns=[
        Column("CPU time", "cpu", BUSY),
        Column("with responses of 2 KB", "cpu", replace(BUSY, handler="smallest_2_kb")),
        Column("with responses of 60 KB", "cpu", replace(BUSY, handler="smallest_60_kb")),
        Column("with one principal", "cpu", replace(BUSY, users=1)),
        Column("latency with a delay of 0.5 ms", "latency", replace(BUSY, clients=1, delay=DELAY)),
        Column("WAL", "wal", BUSY),
    ],
)

PACKAGES = Table(
    "packages",
    burst=0.12,
    rows=[
        row("Express", EXPRESS),
        row("Express, SQL-only", replace(EXPRESS, is_sql_only=True)),
        row("Express, own commits", replace(EXPRESS, way="own commits")),
        row("Express, express-idempotency", replace(EXPRESS, way="express-idempotency")),
        only_a_transaction(EXPRESS),
        row("Django", DJANGO),
        row("Django, own commits", replace(DJANGO, way="own commits")),
        only_a_transaction(DJANGO),
        row("FastAPI", FASTAPI),
        row("FastAPI, own commits", replace(FASTAPI, way="own commits")),
        row("Rails", RAILS),
        only_a_transaction(RAILS),
    ],
    columns=[Column("CPU time", "cpu", replace(BUSY, seconds=18))],
)

TABLES = [TYPICAL, SMALLEST, PACKAGES]
