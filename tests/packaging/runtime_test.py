"""The extension and the tools run on a machine that has only its distribution's C++ runtime.

A machine for tests gives every program the compiler's newer runtime, because the test programs need
it. So no other test notices if the extension or a tool needs that runtime too.
"""

import fnmatch
import os
import re
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest
from harness import running_cluster

ROOT = Path(__file__).resolve().parents[2]
BUILD = ROOT / os.getenv("BUILD", "build")
EXTENSION = ROOT / "extension/pg_idempotency.so"
TOOLS = [BUILD / f"idempotency-{name}" for name in ("doctor", "fingerprint", "openapi", "verify")]


def output_of(*command: str | Path) -> str:
    return subprocess.check_output(command, text=True)


@pytest.fixture(autouse=True)
def stock_runtime(monkeypatch: pytest.MonkeyPatch, runtime_folder: str) -> None:
    monkeypatch.setenv("LD_LIBRARY_PATH", runtime_folder)


@pytest.fixture(scope="module")
def runtime_folder() -> Iterator[str]:
    """Has links to Debian's files, because ldconfig can point Debian's own links to newer ones."""
    files = output_of("dpkg", "--listfiles", "libstdc++6", "libgcc-s1").splitlines()
    with tempfile.TemporaryDirectory() as folder:
        os.chmod(folder, 0o755)  # for the server's user
        for name, pattern in [("libstdc++.so.6", "*.so.6.*[0-9]"), ("libgcc_s.so.1", "*_s.so.1")]:
            (file,) = fnmatch.filter(files, pattern)
            Path(folder, name).symlink_to(file)
        yield folder


@pytest.fixture(scope="module")
def conninfo(runtime_folder: str) -> Iterator[str]:
    with running_cluster(LD_LIBRARY_PATH=runtime_folder) as cluster:
        yield cluster.conninfo


def run_tool(name: str, *arguments: str | Path, stdin: str = "") -> tuple[int, str]:
    command = [BUILD / f"idempotency-{name}", *arguments]
    done = subprocess.run(command, input=stdin, capture_output=True, text=True)
    return done.returncode, done.stdout + done.stderr


def test_server_loads_the_extension_and_its_exceptions_become_errors(conninfo: str) -> None:
    with psycopg.connect(conninfo, autocommit=True) as connection:
        connection.execute("CREATE EXTENSION IF NOT EXISTS pg_idempotency")
        with pytest.raises(psycopg.errors.InvalidParameterValue):
            connection.execute("SET idempotency.key_ttl = 'soon'")
        same = connection.execute(
            "SELECT idempotency_fingerprint('POST', '/', '[1.0]')"
            " = idempotency_fingerprint('POST', '/', '[1]')"
        )
        assert same.fetchone() == (True,)


def test_doctor_examines_a_database(conninfo: str) -> None:
    output_of(ROOT / "migrations/migrate", "up", conninfo)
    _, output = run_tool("doctor", "--conninfo", conninfo)
    assert re.search("^ok +extension ", output, re.MULTILINE), output


def test_fingerprint_is_printed() -> None:
    status, output = run_tool("fingerprint", "POST", "/orders", stdin="{}")
    assert status == 0, output
    assert re.search("[0-9a-f]{64}", output)


def test_openapi_reads_a_description() -> None:
    status, output = run_tool("openapi", "lint", ROOT / "client/examples/openapi.yaml")
    assert status == 0, output


def test_openapi_catches_the_exception_of_yaml_cpp(tmp_path: Path) -> None:
    """yaml-cpp throws with the distribution's runtime, and the tool catches with its own."""
    description = tmp_path / "openapi.yaml"
    description.write_text("paths: [")
    status, output = run_tool("openapi", "lint", description)
    assert status > 0
    assert "end of sequence flow not found" in output


def test_verify_reports_a_malformed_connection_string() -> None:
    arguments = "--database-is-for-tests --port 0 http://127.0.0.1:1 --conninfo postgresql://%/"
    status, output = run_tool("verify", *arguments.split())
    assert status > 0
    assert "connection string is malformed" in output


@pytest.mark.parametrize("binary", [EXTENSION, *TOOLS], ids=lambda binary: binary.name)
def test_runtime_is_neither_imported_nor_exported(binary: Path) -> None:
    """This also holds where the distribution's runtime is new enough, or an rpath leads past it."""
    symbols = output_of("nm", "--dynamic", binary)
    assert not re.findall(r".*(?:@GLIBCXX|@CXXABI|__cxa_throw|__gxx_personality).*", symbols)
