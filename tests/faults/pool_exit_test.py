"""A program can end while its Pool is logging in over TLS, or while that Pool is in use."""

import os
import socket
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from harness import DEADLINE, running_cluster, wait_until
from stock_server import free_port

ROOT = Path(__file__).resolve().parents[2]
JOB = ROOT / os.getenv("BUILD", "build") / "tests/short_job"
UNFINISHED_JOB = JOB.with_name("unfinished_job")
BUSY_JOB = JOB.with_name("busy_job")
PLUGIN_HOST = JOB.with_name("plugin_host")
PLUGIN = JOB.with_name("libplugin.so")
EXITS = int(os.getenv("EXITS", "10"))
OVERWRITE_FREED_MEMORY = "glibc.malloc.perturb=165:glibc.malloc.tcache_count=0"
WITH_LEGACY_PROVIDER = """
openssl_conf = start
[start]
providers = providers
[providers]
default = active
legacy = active
[active]
activate = 1
"""

with_each_owner = pytest.mark.parametrize("owner", ["local", "global", "exit"])


@pytest.fixture(scope="module")
def conninfo() -> Iterator[str]:
    with running_cluster(stock_port=free_port()) as cluster:
        cluster.run("as", "psql", "-Xc", "CREATE USER job PASSWORD 'job'", cluster.conninfo)
        cluster.run("as", "psql", "-Xc", "CREATE DATABASE job OWNER job", cluster.conninfo)
        login = "dbname=job user=job password=job"
        yield f"{cluster.conninfo} host=127.0.0.1 {login} sslmode=require"


@pytest.fixture(scope="module")
def with_keys(conninfo: str) -> str:
    subprocess.run([ROOT / "migrations/migrate", "portable", conninfo], check=True)
    return conninfo


def run_job(conninfo: str, owner: str, work: str) -> int:
    return subprocess.run([JOB, conninfo, owner, work], timeout=DEADLINE).returncode


@contextmanager
def unfinished_job(conninfo: str, state: str) -> Iterator[subprocess.Popen[str]]:
    environment = os.environ | {"GLIBC_TUNABLES": OVERWRITE_FREED_MEMORY}
    with subprocess.Popen(
        [UNFINISHED_JOB, conninfo, state], env=environment, stdout=subprocess.PIPE, text=True
    ) as job:
        try:
            yield job
        finally:
            job.kill()


def main_thread_sleeps(job: subprocess.Popen[str]) -> bool:
    return "State:\tS" in Path(f"/proc/{job.pid}/status").read_text()


@with_each_owner
@pytest.mark.parametrize("work", ["burst", "deadline"])
def test_job_does_not_crash(conninfo: str, owner: str, work: str) -> None:
    assert Counter(run_job(conninfo, owner, work) for _ in range(EXITS)) == {0: EXITS}


@with_each_owner
def test_job_does_not_use_an_unloaded_provider_of_openssl(
    conninfo: str, owner: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "openssl.cnf").write_text(WITH_LEGACY_PROVIDER)
    monkeypatch.setenv("OPENSSL_CONF", str(tmp_path / "openssl.cnf"))
    assert run_job(conninfo, owner, "burst") == 0


@with_each_owner
def test_job_waits_for_a_slow_login(conninfo: str, owner: str) -> None:
    began_at = time.monotonic()
    assert run_job(f"{conninfo} options=-cpost_auth_delay=1", owner, "deadline") == 0
    assert time.monotonic() - began_at >= 1


@with_each_owner
def test_job_ends_although_its_login_never_does(owner: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        conninfo = f"host=127.0.0.1 port={silent.getsockname()[1]} connect_timeout=0"
        assert run_job(conninfo, owner, "deadline") == 0


@pytest.mark.parametrize("state", ["idle", "busy", "waiting"])
def test_workers_outlive_a_global_pool(conninfo: str, state: str) -> None:
    for _ in range(EXITS):
        with unfinished_job(conninfo, state) as job:
            assert job.wait(DEADLINE) == 0


@pytest.mark.parametrize("tls", ["require", "disable"])
@pytest.mark.parametrize("wrapper", ["stage", "sealing", "late_sealing"])
def test_workers_serve_requests_during_a_slow_exit(with_keys: str, wrapper: str, tls: str) -> None:
    command = [str(BUSY_JOB), f"{with_keys} sslmode={tls}", wrapper]
    environment = os.environ | {"GLIBC_TUNABLES": OVERWRITE_FREED_MEMORY}
    jobs = (subprocess.run(command, env=environment, timeout=DEADLINE) for _ in range(EXITS))
    assert Counter(job.returncode for job in jobs) == {0: EXITS}


def test_signal_handler_can_exit_while_its_thread_waits_for_a_login() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(DEADLINE)
        with unfinished_job(f"host=127.0.0.1 port={silent.getsockname()[1]}", "signal") as job:
            with silent.accept()[0]:
                wait_until(lambda: main_thread_sleeps(job), "the wait for the login")
                job.terminate()
            assert job.wait(DEADLINE) == 0


def test_signal_handler_can_exit_while_its_thread_borrows(conninfo: str) -> None:
    for _ in range(EXITS):
        with unfinished_job(conninfo, "signal") as job:
            assert job.stdout and job.stdout.readline() == "connected\n"
            job.terminate()
            assert job.wait(DEADLINE) == 0


def test_host_outlives_a_plugin_with_its_own_openssl(conninfo: str) -> None:
    subprocess.run([PLUGIN_HOST, PLUGIN, conninfo], timeout=DEADLINE, check=True)
