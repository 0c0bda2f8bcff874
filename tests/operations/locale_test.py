"""Databases that are not in UTF-8, on a server that speaks German and can ask for a password."""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import pty
import subprocess
import sys
import tempfile
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg
import pytest
from harness import running_cluster

ROOT = Path(__file__).parents[2]
MIGRATE = ROOT / "migrations/migrate"
Session = psycopg.Connection[Any]

ORDER = "01890a5d-ac96-7b7c-8f89-37c3d0a6c001"
# jsonb refuses the first two only in some encodings, and the others in all.
VALUES = [r'"Zo\u00eb"', r'"\u20AC"', r'"\u0000"', r'"\ud800"', r'"\\u0000\udc00"', "1e999999"]


def run(*command: str | Path) -> str:
    return subprocess.check_output(command, cwd=ROOT, text=True).strip()


@pytest.fixture(scope="module")
def server() -> Iterator[str]:
    with tempfile.TemporaryDirectory() as folder:
        os.chmod(folder, 0o755)
        run("localedef", "--inputfile=de_DE", "--charmap=UTF-8", f"{folder}/de_DE.UTF-8")
        with running_cluster("lc_messages=de_DE.UTF-8", LOCPATH=folder) as cluster:
            # The server is a copy, and looks for its translations next to itself.
            translations = run(os.environ.get("PG_CONFIG", "pg_config"), "--localedir")
            Path(f"{cluster.folder}/root{translations}").symlink_to(translations)
            rules = "local all careful scram-sha-256\nlocal all all trust\n"
            Path(cluster.folder, "data/pg_hba.conf").write_text(rules)
            cluster.run("restart")
            with psycopg.connect(cluster.conninfo) as session:
                with pytest.raises(psycopg.Error) as failure:
                    session.execute("SELECT 1 / 0")
            assert failure.value.diag.severity == "FEHLER"
            yield cluster.conninfo


def new_database(server: str, encoding: str = "UTF8") -> str:
    name = f"shop_{uuid.uuid4().hex}"
    with psycopg.connect(server, autocommit=True) as session:
        session.execute(f"CREATE DATABASE {name} ENCODING {encoding} LOCALE 'C' TEMPLATE template0")
    return f"{server} dbname={name}"


@pytest.fixture(scope="module", params=["extension", "portable"])
def installation(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture(scope="module", params=["SQL_ASCII", "LATIN1", "EUC_JP", "UTF8"])
def session(request: pytest.FixtureRequest, server: str, installation: str) -> Iterator[Session]:
    conninfo = new_database(server, request.param)
    run(MIGRATE, installation, conninfo)
    with psycopg.connect(conninfo, autocommit=True, client_encoding="UTF8") as connection:
        connection.execute("INSERT INTO principals VALUES (idempotency_key('user', 'someone'))")
        connection.execute("SET idempotency.key_format = 'text'")
        yield connection


def store_and_replay(session: Session, body: bytes, **members: str) -> tuple[Any, bytes]:
    """Returns the replay's headers and body, after checking that the first response had them."""
    request = {"user": "someone", "key": uuid.uuid4().hex, "action": "a", "fingerprint": "ab" * 32}
    arguments = [json.dumps(request | members)]
    response = json.dumps({"status": 201, "headers": {"Content-Type": "application/json"}})
    with session.transaction():
        [(claim,)] = session.execute("SELECT claim::text FROM idempotency_open(%s)", arguments)
        [(first_headers, new_body)] = session.execute(
            "SELECT headers, body FROM idempotency_close(%s, %s, %s)", [claim, response, body]
        )
    [(headers, replayed)] = session.execute(
        "SELECT headers, body FROM idempotency_open(%s)", arguments
    )
    assert replayed == (new_body or body)
    assert "step" in members or first_headers.items() <= headers.items()
    return headers, replayed


@pytest.mark.parametrize("jsonb_limit", ["off", "1"])
@pytest.mark.parametrize("value", VALUES)
def test_any_json_is_replayed_with_its_location_and_etag(
    session: Session, value: str, jsonb_limit: str
) -> None:
    session.execute(f"SET idempotency.jsonb_limit = '{jsonb_limit}'")
    body = f'{{"name":{value},"id":"{ORDER}","version":3}}'.encode()
    headers, replayed = store_and_replay(session, body, location="/orders/{resource_id}")
    assert json.loads(replayed) == json.loads(body)
    assert (headers.get("Location"), headers.get("ETag")) == (f"/orders/{ORDER}", '"3"')


def test_large_json_with_a_refused_escape_keeps_its_etag(session: Session) -> None:
    body = rb'{"name":"\u0000%s","version":3}' % (b"a" * 3_000_000)
    headers, replayed = store_and_replay(session, body)
    assert (headers.get("ETag"), replayed == body) == ('"3"', True)


@pytest.mark.parametrize("value", [*VALUES, '"Zo\u00eb \U0001f600"'])
def test_any_result_of_a_step_is_replayed(session: Session, value: str) -> None:
    _, replayed = store_and_replay(session, value.encode(), step="charge")
    assert json.loads(replayed) == json.loads(value)


@pytest.mark.parametrize("value", [*VALUES, '"Zo\u00eb \U0001f600"'])
def test_any_request_has_a_fingerprint(session: Session, value: str) -> None:
    """It covers the canonical form, or the bytes if the database cannot compute that form."""
    canonical = json.dumps(json.loads(value), ensure_ascii=False).encode(errors="replace")
    [(found,)] = session.execute(
        "SELECT idempotency_fingerprint('POST', '/', %s)", [value.encode()]
    )
    covered = value.encode(), canonical
    assert found in [hashlib.sha256(b"POST\n/\n" + body).digest() for body in covered]


def test_migrate_tries_again_after_a_lock_timeout(server: str) -> None:
    conninfo = new_database(server)
    run(MIGRATE, "up", conninfo)
    command = [str(MIGRATE), "up", conninfo, "migrations/partitioned"]
    with psycopg.connect(conninfo) as request:
        request.execute("LOCK idempotency_keys IN ROW EXCLUSIVE MODE")
        with subprocess.Popen(command, cwd=ROOT, stderr=subprocess.PIPE, text=True) as migrate:
            has_waited = any("tries again" in line for line in migrate.stderr or [])
            request.commit()
            migrate.communicate()
    assert (has_waited, migrate.returncode) == (True, 0)


def test_migrate_shows_an_error_without_its_place_in_the_source(server: str) -> None:
    conninfo = f"{new_database(server)} options=-cdefault_transaction_read_only=on"
    german = os.environ | {"LANGUAGE": "de", "LC_ALL": "C.UTF-8"}
    done = subprocess.run([MIGRATE, "up", conninfo], env=german, capture_output=True, text=True)
    assert done.returncode == 1 and "FEHLER:  " in done.stderr
    assert "25006" not in done.stderr and ".c:" not in done.stderr


def migrate_at_a_terminal(conninfo: str, password: str) -> tuple[int, int]:
    """Types the password at each prompt. Returns the exit status and the number of prompts."""
    pid, terminal = pty.fork()
    if pid == 0:
        os.execve(MIGRATE, [MIGRATE, "up", conninfo], os.environ | {"LC_ALL": "C"})
    shown, prompts = b"", 0
    with open(terminal, "r+b", buffering=0) as screen, contextlib.suppress(OSError):
        while text := screen.read(1000):  # on Linux, the end is an OSError
            shown += text
            if shown.count(b"Password") > prompts:
                prompts += 1
                screen.write(f"{password}\n".encode())
    assert password.encode() not in shown
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), prompts


def test_migrate_asks_once_for_a_password_and_only_if_it_needs_one(server: str) -> None:
    conninfo, password = new_database(server), r" open\sesame "
    with psycopg.connect(server) as session:
        session.execute(f"CREATE ROLE careful LOGIN SUPERUSER PASSWORD '{password}'")
    assert migrate_at_a_terminal(f"{conninfo} user=careful", password) == (0, 1)
    assert migrate_at_a_terminal(f"{conninfo} user=careful", "mistyped") == (1, 1)
    assert migrate_at_a_terminal(conninfo, password) == (0, 0)
    assert migrate_at_a_terminal(f"{server} dbname=missing", password) == (1, 0)


INSTALL_WITH_PSYCOPG_2 = """
import sys, psycopg2, sqlalchemy
from pg_idempotency import install
engine = sqlalchemy.create_engine(
    "postgresql+psycopg2://", creator=lambda: psycopg2.connect(sys.argv[1]))
with engine.begin() as connection:
    install(connection)
    print(connection.exec_driver_sql("SHOW client_min_messages").scalar())
"""


def test_python_takes_no_notice_for_a_warning(server: str) -> None:
    conninfo = new_database(server)
    with psycopg.connect(conninfo) as session:
        session.execute("""CREATE FUNCTION announce() RETURNS event_trigger LANGUAGE plpgsql
               AS $$ BEGIN RAISE NOTICE 'harmless'; RAISE WARNING 'serious'; END $$;
               CREATE EVENT TRIGGER announce ON ddl_command_end EXECUTE FUNCTION announce()""")
    command = [sys.executable, "-B", "-c", INSTALL_WITH_PSYCOPG_2, conninfo]
    done = subprocess.run(command, cwd=ROOT / "client/python", capture_output=True, text=True)
    assert "serious" in done.stderr and "harmless" not in done.stderr
    assert done.stdout == "notice\n"
