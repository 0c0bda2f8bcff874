"""The demo and the tests use their own servers, whatever the user has set up for another one."""

import os
import select
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest
from harness import DEADLINE, running_cluster

ROOT = Path(__file__).resolve().parents[2]


@pytest.fixture
def decoy_port() -> Iterator[str]:
    """Stands for the user's own server. The test fails if anything has connected to it."""
    with socket.create_server(("127.0.0.1", 0)) as decoy:
        yield str(decoy.getsockname()[1])
        waiting, _, _ = select.select([decoy], [], [], 0)
        assert not waiting, "something has connected to the user's server"


@pytest.fixture
def environment(decoy_port: str, tmp_path: Path) -> dict[str, str]:
    psqlrc = tmp_path / ".psqlrc"
    psqlrc.write_text(f"\\connect 'host=127.0.0.1 port={decoy_port} connect_timeout=2'\n")
    services = tmp_path / ".pg_service.conf"
    services.write_text(f"[shop]\nhostaddr=127.0.0.1\nport={decoy_port}\n")
    (tmp_path / ".postgresqlrc").write_text(f"15 127.0.0.1:{decoy_port} shop\n")
    return os.environ | {
        "HOME": str(tmp_path),
        "PSQLRC": str(psqlrc),
        "PGCLUSTER": f"15/127.0.0.1:{decoy_port}",
        "PGSERVICE": "shop",
        "PGSERVICEFILE": str(services),
        "PGHOST": "127.0.0.1",
        "PGHOSTADDR": "127.0.0.1",
        "PGPORT": decoy_port,
        "PGUSER": "shop",
        "PGDATABASE": "shop",
        "PGCONNECT_TIMEOUT": "2",  # the decoy never answers
        "PGOPTIONS": "-c default_transaction_read_only=on",
        "PGCLIENTENCODING": "LATIN1",
        "PGDATESTYLE": "German",
        "PGTZ": "Asia/Tokyo",
        "PGSSLMODE": "verify-full",
        "PGCHANNELBINDING": "require",
        "PGTARGETSESSIONATTRS": "standby",
    }


@pytest.mark.parametrize(
    "command",
    ["client/examples/demo.sh", "tests/suites/supervise.sh 900 tests/regress/run.sh regress setup"],
)
def test_the_users_server_is_left_alone(command: str, environment: dict[str, str]) -> None:
    # With a terminal, the demo would go on to serve the shop.
    subprocess.run(
        command.split(),
        cwd=ROOT,
        env=environment,
        stdin=subprocess.DEVNULL,
        timeout=DEADLINE,
        check=True,
    )


def test_a_server_has_the_port_that_it_announces(decoy_port: str) -> None:
    with running_cluster(PGPORT=decoy_port) as cluster:
        cluster.run("restart")
        psycopg.connect(cluster.conninfo).close()
