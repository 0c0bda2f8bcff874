#!/usr/bin/env python3
"""Prints a table of the counts, with totals. Usage: table.py FILE-WITH-COUNTS..."""

import json
import sys
from pathlib import Path

CLIENTS = {
    "sql": "SQL functions",
    "portable": "SQL functions, SQL-only",
    "cpp": "`Stage`",
    "cpp_sealed": "`Stage` with a secret",
    "libpqxx": "libpqxx",
    "at_most_once": "`AtMostOnce`",
    "at_most_once_go": "Go",
    "at_most_once_java": "Java",
    "go_atomic": "Go, one transaction",
    "node": "Express",
    "python": "Flask",
    "fastapi": "FastAPI",
}
COLUMNS = [
    "requests",
    "ended sessions",
    "killed services",
    "crashes of PostgreSQL",
    "promoted standbys",
]


def title_of(way: str) -> str:
    client = way.removeprefix("own_")
    return CLIENTS.get(client, client.capitalize()) + ("" if client == way else ", own commits")


def main(files: list[Path]) -> None:
    rows = {}
    for file in files:
        counts = json.loads(file.read_text().splitlines()[-1].removeprefix("# "))
        rows[title_of(file.stem)] = [counts.get(column, 0) for column in COLUMNS]
    rows["**Total**"] = [sum(column) for column in zip(*rows.values())]
    print(f"| Client | {' | '.join(COLUMNS)} |")
    print("| --- " * (1 + len(COLUMNS)) + "|")
    for title, numbers in rows.items():
        print(f"| {title} | {' | '.join(f'{number:,}' for number in numbers)} |")


if __name__ == "__main__":
    main([Path(name) for name in sys.argv[1:]])
