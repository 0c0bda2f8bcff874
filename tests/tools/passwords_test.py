"""The tools do not print the password of a connection string that was typed wrongly."""

import os
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
BUILD = ROOT / os.getenv("BUILD", "build")
DOCTOR = "idempotency-doctor"
VERIFY = "idempotency-verify --database-is-for-tests --port 0 http://127.0.0.1:1"


@pytest.mark.parametrize("tool", [DOCTOR, VERIFY], ids=["doctor", "verify"])
@pytest.mark.parametrize(
    "arguments, message",
    [
        ("--conninfo postgresql://app:made%up-word@/shop", "connection string is malformed"),
        ("--conninfo dbname=shop password=up-word", "in quotes after --conninfo"),
        ("--conninfo dbname=shop postgresql://app:up-word@/shop", "in quotes after --conninfo"),
        ("--conninfo dbname=shop --misspelled", "--misspelled"),
    ],
)
def test_mistake_is_named_without_the_password(tool: str, arguments: str, message: str) -> None:
    program, *words = f"{tool} {arguments}".split()
    done = subprocess.run([str(BUILD / program), *words], capture_output=True, text=True)
    assert done.returncode > 0
    assert "up-word" not in done.stdout + done.stderr
    assert message in done.stdout + done.stderr


@pytest.mark.parametrize("password", ["made%up-word", "made@up-word"])
def test_migrate_names_a_malformed_url_without_its_password(password: str) -> None:
    command = [str(ROOT / "migrations/migrate"), "status", f"postgresql://app:{password}@/shop"]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode > 0
    assert "up-word" not in done.stderr
    assert "connection string is malformed" in done.stderr
