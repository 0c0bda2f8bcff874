"""Runs the commands of CONTRIBUTING.md for one test in Go and Java. examples.sh has the others."""
import re
import subprocess
from pathlib import Path

import manual
import pytest

ROOT = Path(__file__).parents[2]


@pytest.mark.parametrize("command", manual.example("one-test-middleware").splitlines())
def test_command_runs_a_test(command: str) -> None:
    result = subprocess.run(["bash", "-c", command], cwd=ROOT, capture_output=True, text=True)
    assert result.returncode == 0, result.stdout + result.stderr
    assert re.search(r"^ok | 1 passed", result.stdout, re.MULTILINE)
    assert "no tests to run" not in result.stdout
