"""Lets pytest FILE run any test, with the tests' secrets and the services that a script starts."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

SECRETS = Path(__file__).parent / "tests/support/secrets.txt"
os.environ["IDEMPOTENCY_SECRET"] = SECRETS.read_text().strip()

# For each folder: a variable that is set once its services run, and the script that starts them.
SCRIPTS = {
    "client/java/tests": ("JAVA_BUILD", "client/java/tests/run.sh"),
    "tests/conformance/across": ("SERVICES", "tests/conformance/across/run.sh"),
    "tests/conformance/apps/java": ("SERVICE_URL", "tests/conformance/apps/run.sh java"),
    "tests/conformance/apps": ("SERVICE_URL", "tests/conformance/apps/run.sh go"),
    "tests/libpqxx": ("SERVICE", "tests/libpqxx/run.sh"),
    "tests/operations/citus": ("CITUS_PORTS", "tests/operations/citus/run.sh"),
}


def script_for(path: Path, root: Path) -> str | None:
    for folder, (variable, script) in SCRIPTS.items():
        if root / folder in (path, *path.parents):
            return None if variable in os.environ else script
    return None


@pytest.hookimpl(tryfirst=True)
def pytest_cmdline_main(config: pytest.Config) -> int | None:
    """Runs the script, which repeats this command in hand_over_to_pytest (tests/support/lib.sh)."""
    root, invocation = config.rootpath.resolve(), config.invocation_params
    paths = [Path(argument).resolve() for argument in config.known_args_namespace.file_or_dir]
    scripts = {script_for(path, root) for path in paths}
    if len(scripts) > 1:
        raise pytest.UsageError("these files need different services, so run them separately")
    script = next(iter(scripts), None)
    if script is None:
        return None
    again = shlex.join([sys.executable, "-m", "pytest", *invocation.args])
    command = f"cd {shlex.quote(str(invocation.dir))} && {again}"
    return subprocess.call(script.split(), cwd=root, env=os.environ | {"PYTEST_COMMAND": command})
