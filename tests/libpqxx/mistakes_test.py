"""The mistakes that a newcomer makes get a log line that names them, and reveals no password."""

from pathlib import Path

import pytest
from bed import block, running_service
from script import action, failure, script, sql, write
from trial import Trial, expect_fresh


@pytest.mark.parametrize("route", ["/plain", "/required"])
def test_forgotten_parameter_is_a_500(t: Trial, log: Path, route: str) -> None:
    forgetful = block("commit", write(), action("parameter", "SELECT $1::int + $2::int"))
    expect_fresh(t.post(script(forgetful), route), 500)
    t.expect_nothing_committed()
    assert "one value for each placeholder" in log.read_text()


def test_other_protocol_violation_is_a_503(t: Trial) -> None:
    expect_fresh(t.post(script(sql(failure("08P01")))), 503)


@pytest.mark.parametrize("password", ["made up-word", 'made a"up-word"b', 'made "up-word'])
def test_malformed_connection_string_is_not_logged(tmp_path: Path, password: str) -> None:
    log = tmp_path / "log"
    with running_service(f"password={password}", log) as service:
        expect_fresh(Trial(service).post(route="/by_value"), 503)
    assert "in connection info string" in log.read_text()
    assert "up-word" not in log.read_text()


@pytest.mark.parametrize("function", ["authenticate", "handler", "borrow"])
def test_empty_function_is_named(t: Trial, log: Path, function: str) -> None:
    expect_fresh(t.post(route=f"/without_{function}"), 500)
    t.expect_nothing_committed()
    assert f"the {function} function of libpqxx::" in log.read_text()
