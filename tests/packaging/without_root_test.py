"""An ordinary user types the manual's first commands on a fresh Debian that has no sudo.

The machine has neither a compiler nor make, so all must come from environment.yml. The checkout's
path has a space. The tests run in their order, on the last commit, and take root for the chroot.
"""

import shlex
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
CHROOT = ROOT / "tests/support/chroot.sh"
CHECKOUT = "home/dev/my projects/pg_idempotency"
ACTIVATE = "micromamba activate pg_idempotency"


def commands_of(label: str) -> list[str]:
    command = [str(ROOT / "tests/support/manual.py"), "example", label]
    return subprocess.check_output(command, text=True).splitlines()


@pytest.fixture(scope="module")
def machine() -> Iterator[Path]:
    micromamba = shutil.which("micromamba")
    assert micromamba, "this suite needs micromamba"
    folder = Path(tempfile.mkdtemp()) / "machine"
    try:
        subprocess.run([CHROOT, "make", folder, "bookworm", "git"], check=True)
        subprocess.run([CHROOT, "run", folder, "useradd -m -s /bin/bash dev"], check=True)
        subprocess.run(["git", "clone", "--quiet", ROOT, folder / CHECKOUT], check=True)
        subprocess.run([CHROOT, "run", folder, "chown -R dev /home/dev"], check=True)
        shutil.copy(micromamba, folder / "usr/local/bin")
        yield folder
    finally:
        subprocess.run(["rm", "-rf", "--one-file-system", folder.parent], check=True)


def as_user(machine: Path, line: str) -> str:
    """Prints and returns the output of a line that has to succeed."""
    # The chroot has the certificates of this machine, and conda's packages bring their own.
    script = f"""
        export SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt
        eval "$(micromamba shell hook --shell bash)"
        cd {shlex.quote("/" + CHECKOUT)} && {line}
    """
    command = [str(CHROOT), "run", str(machine), f"su dev --login -c {shlex.quote(script)}"]
    result = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    print(result.stdout)
    assert result.returncode == 0
    return result.stdout


def test_the_machine_has_neither_sudo_nor_build_tools(machine: Path) -> None:
    assert as_user(machine, "command -v sudo make c++ cmake psql || true") == ""


def test_the_manual_creates_the_environment(machine: Path) -> None:
    (line,) = commands_of("readme-environment")
    assert "PostgreSQL" in as_user(machine, f"{line} && pg_config --version && c++ --version")


def test_make_demo(machine: Path) -> None:
    demo, _ = commands_of("readme-demo")
    output = as_user(machine, f"{ACTIVATE} && {demo}")
    assert "this server has no pg_cron" in output
    assert "steps, every response right" in output


def test_make_test(machine: Path) -> None:
    _, test = commands_of("readme-demo")
    assert "100% tests passed" in as_user(machine, f"{ACTIVATE} && {test}")


def test_nothing_was_installed_into_the_environment(machine: Path) -> None:
    assert as_user(machine, f"{ACTIVATE} && find \"$CONDA_PREFIX\"/* -name 'pg_idempotency*'") == ""
