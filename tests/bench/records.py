"""The recorded ratios of instructions, above which a change must not go."""

import json
import platform
from pathlib import Path

ALLOWED_GROWTH = 0.05


def name_of_server(version_number: int | str) -> str:
    """Ratios differ between major versions and between processors, so each has its own record."""
    return f"PostgreSQL {int(version_number) // 10000} on {platform.machine()}"


def write(file: Path, server: str, ratios: dict[str, float]) -> None:
    """Keeps the ratios of the other names and servers."""
    records = json.loads(file.read_text())
    rounded = {name: round(ratio, 3) for name, ratio in ratios.items()}
    records[server] = records.get(server, {}) | rounded
    file.write_text(json.dumps(records, indent=2) + "\n")


def check(file: Path, server: str, ratios: dict[str, float]) -> bool:
    """Prints a line for each ratio, and returns whether all are within their limits."""
    recorded = json.loads(file.read_text()).get(server, {})
    passed = True
    for name, ratio in ratios.items():
        before = recorded.get(name)
        is_ok = before is not None and ratio <= before * (1 + ALLOWED_GROWTH)
        change = f"{ratio / before - 1:+.1%}" if before else f"not recorded for {server}"
        print(f"{'ok' if is_ok else 'not ok'} {name}: {ratio:.3f}, {change}")
        passed = passed and is_ok
    return passed
