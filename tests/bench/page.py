"""Writes the tables and the plots of docs/benchmarks."""

import re
import statistics
import subprocess
from pathlib import Path
from typing import NamedTuple

from measuring import Result
from tables import Column, Row, Table

UNIT = "Times the cost without a key"
# The factor from a cost to the unit in which the page shows a baseline.
BASELINE_UNITS = {"cpu": (1000, "ms"), "latency": (1000, "ms"), "wal": (1, "bytes")}


class Range(NamedTuple):
    median: float
    low: float
    high: float

    def __str__(self) -> str:
        digits = 0 if self.median >= 10 or self.high == 0 else 1 if self.high >= 1 else 2
        return f"{self.median:.{digits}f} ({self.low:.{digits}f} to {self.high:.{digits}f})"


def range_of(row: Row, column: Column, results: list[Result]) -> Range:
    times = [result.cells[row, column].times for result in results]
    return Range(statistics.median(times), min(times), max(times))


def markdown(rows: list[list[str]]) -> str:
    head, *body = rows
    return "".join(f"| {' | '.join(row)} |\n" for row in [head, ["---"] * len(head), *body])


def baselines(table: Table, column: Column, results: list[Result]) -> str:
    """The cost without a key in one column, for the first row of each library."""
    factor, unit = BASELINE_UNITS[column.metric]
    costs: dict[str, str] = {}
    for row in table.rows:
        cost = statistics.median(result.cells[row, column].baseline for result in results)
        library = row.baseline.library
        digits = 2 if unit == "ms" else 0
        costs.setdefault(library, f"{cost * factor:.{digits}f} {unit} with {library}")
    return f"Without a key, the {column.title} of a request is {', '.join(costs.values())}."


def text_of(table: Table, results: list[Result]) -> str:
    trips = ["round trips without and with a key"] if table.has_round_trips else []
    rows = [[UNIT, *trips, *(column.title for column in table.columns)]]
    for row in table.rows:
        if table.has_round_trips:
            counts = results[-1].round_trips
            trips = [f"{counts[row.baseline]} and {counts[row.variant]}"]
        rows.append([row.title, *trips, *(str(range_of(row, c, results)) for c in table.columns)])
    first = table.columns[0].setting
    plain = [baselines(table, one, results) for one in table.columns if one.setting == first]
    return "\n".join([markdown(rows), *plain, ""])


class Page:
    """Each block names its own origin, so a block that a failed benchmark left old says so."""

    def __init__(self, folder: Path, origin: str) -> None:
        self._folder = folder
        self._origin = origin

    def write_block(self, name: str, text: str, how: str = "") -> None:
        text += f"\n{how}{self._origin}\n"
        file = self._folder / "README.md"
        block = re.compile(rf"(<!-- {name} -->\n).*?(<!-- end -->)", re.DOTALL)
        file.write_text(block.sub(lambda found: found[1] + text + found[2], file.read_text()))
        print(text, flush=True)

    def write_table(self, table: Table, results: list[Result]) -> None:
        runs = "One run. " if len(results) == 1 else f"{len(results)} runs. "
        self.write_block(table.name, text_of(table, results), runs)
        for column in table.columns:
            if column.plot:
                ranges = {row.title: range_of(row, column, results) for row in table.rows}
                plot(self._folder / column.plot, f"{UNIT}: {column.title}", ranges)


def plot(file: Path, title: str, ranges: dict[str, Range]) -> None:
    data = "\n".join(
        f'"{name.replace("`", "")}" {one.median:.3f} {one.low:.3f} {one.high:.3f} "{one}"'
        for name, one in ranges.items()
    )
    right = max(one.high for one in ranges.values()) * 1.25  # room for the labels
    # Grey reads on white and on black. There is no background.
    script = f"""
$data << end
{data}
end
set terminal svg size 900,380 dynamic font "sans-serif,13"
set output "{file}"
set title "{title}" textcolor "#808080"
set border 3 linecolor "#808080"
set tics nomirror textcolor "#808080"
set ytics scale 0
set xrange [0:{right:.2f}]
set yrange [{len(ranges) - 0.5}:-0.5]
set arrow from 1, graph 0 to 1, graph 1 nohead front dashtype 2 linecolor "#808080"
set style fill solid 0.8 noborder
unset key
plot $data using 2:0:(0):2:($0 - 0.3):($0 + 0.3):ytic(1) with boxxyerror linecolor "#0072b2", \\
  $data using 2:0:3:4 with xerrorbars pointsize 0 linecolor "#808080", \\
  $data using 4:0:5 with labels left offset 1,0 textcolor "#808080"
"""
    subprocess.run(["gnuplot"], input=script, text=True, check=True)
    file.write_text(re.sub(r"[ \t]+$", "", file.read_text(), flags=re.MULTILINE))
