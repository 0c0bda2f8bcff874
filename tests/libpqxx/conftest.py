"""A service behind a proxy for each file of tests. run.sh sets the environment."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from bed import running_service, take_rows
from proxy import Proxy
from trial import Target, Trial


@pytest.fixture(scope="module")
def proxy() -> Proxy:
    return Proxy(os.environ["PGHOST"], int(os.environ["PGPORT"]))


@pytest.fixture(scope="module")
def log(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("service") / "log"


@pytest.fixture(scope="module")
def target(proxy: Proxy, log: Path) -> Iterator[Target]:
    with running_service(f"host=127.0.0.1 port={proxy.port} user=service", log) as service:
        yield service


@pytest.fixture
def t(target: Target, log: Path) -> Iterator[Trial]:
    trial = Trial(target)
    take_rows(trial)
    log.write_text("")
    yield trial
    assert trial.post(route="/lent").body == b"0"
    trial.close()
