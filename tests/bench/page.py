"""Writes all results of the benchmark to a file, and an excerpt into docs/benchmarks.md."""

import re
import statistics
from pathlib import Path

from measuring import Result
from tables import EXCERPTS, TABLES, TYPICAL, Excerpt, Figure

Runs = list[dict[Figure, Result]]
RANGE = re.compile(r" \([-\d.,]+\)$")
LEGEND = """\
The output of make bench, which docs/benchmarks.md explains. A cell has the median and the range of
the runs. "Our function to copy" is that of client/examples/languages. The row "A copy of the
baseline" compares two identical processes, so its distance from 1 is the error of the method.
"""


def markdown(rows: list[list[str]]) -> str:
    head, *body = rows
    return "".join(f"| {' | '.join(row)} |\n" for row in [head, ["---"] * len(head), *body])


def median_and_range(numbers: list[float], digits: int) -> str:
    summary = (statistics.median(numbers), min(numbers), max(numbers))
    median, low, high = (f"{number:,.{digits}f}" for number in summary)
    return median if low == high else f"{median} ({low}-{high})"


def text_of_cell(cell: str | Figure, runs: Runs) -> str:
    if isinstance(cell, str):
        return cell
    runs = [run for run in runs if cell in run]
    if cell.metric == "round trips":
        last = runs[-1][cell]
        return f"{last.times * last.baseline:.0f} (baseline {last.baseline:.0f})"
    if cell.is_amount:
        return median_and_range([round(run[cell].added * 1e6, -1) for run in runs], digits=0)
    digits = 2 if cell.variant.keys == "none" else 1
    return median_and_range([run[cell].times for run in runs], digits)


def excerpt_of(table: list[list[str]], excerpt: Excerpt) -> list[list[str]]:
    """The chosen rows and columns, without the ranges."""
    columns = [0, *map(table[0].index, excerpt.columns)]
    by_title = {row[0]: row for row in table}
    rows = [table[0], *(by_title[title] for title in excerpt.rows)]
    return [[RANGE.sub("", row[column]) for column in columns] for row in rows]


def baselines(runs: Runs) -> str:
    figures = {one.variant.library: one for one in runs[0] if one.setting == TYPICAL}
    costs = []
    for library, figure in figures.items():
        seconds = statistics.median(run[figure].baseline for run in runs if figure in run)
        costs.append(f"{seconds * 1000:.1f} ms in {library}")
    return f"Without a key, the CPU time of the typical request is {', '.join(costs)}."


def write_page(file: Path, tables: dict[str, list[list[str]]], origin: str) -> None:
    blocks = {name: markdown(excerpt_of(rows, EXCERPTS[name])) for name, rows in tables.items()}
    blocks["origin"] = f"{origin}\n"
    page = file.read_text()
    for name, text in blocks.items():
        page = re.sub(rf"(?s)(?<=<!-- {name} -->\n).*?(?=<!-- end -->)", text, page, count=1)
    file.write_text(page)


def write_results(page: Path, file: Path, runs: Runs, origin: str) -> None:
    tables = {
        name: [[text_of_cell(cell, runs) for cell in row] for row in rows]
        for name, rows in TABLES.items()
    }
    text = "\n".join([LEGEND, *map(markdown, tables.values()), origin, baselines(runs), ""])
    print(text, flush=True)
    file.write_text(text)
    write_page(page, tables, origin)
