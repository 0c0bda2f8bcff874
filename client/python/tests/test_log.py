"""Warnings, and texts from clients in the log."""

import logging
import os
import pathlib
import subprocess
import sys

import pytest

import pg_idempotency._base.log


def lines_of(caplog):
    return [record.getMessage() for record in caplog.records if record.name == "pg_idempotency"]


def test_anonymous_key_gets_one_warning_without_its_path(start, kind, caplog):
    service = start(kind, principal=None if kind == "django" else lambda request: None)
    service.handle(lambda context: None)
    assert [service.post(name=name).status for name in ("a%0Ab", "%25s")] == [201, 201]
    (line,) = lines_of(caplog)
    assert service.path in line and "no effect" in line and "\n" not in line


def test_step_name_and_correlation_id_cannot_begin_a_line(service, caplog):
    @service.handle_in_steps
    def handler(context):
        context.step("a\n%s", lambda: context.on_commit(lambda: 1 / 0))

    assert service.post(headers={"Correlation-Id": "b\x0b%d"}).status == 201
    lines = lines_of(caplog)
    assert any(r"a\n%s" in line and r"b\x0b%d" in line for line in lines)
    assert all(len(line.splitlines()) == 1 for line in lines)


def test_warnings_for_invented_methods_do_not_fill_the_memory(start, monkeypatch, caplog):
    monkeypatch.setattr(pg_idempotency._base.log, "WARNINGS_MAX", 3)
    monkeypatch.setattr(pg_idempotency._base.log, "_warned", {})
    service = start("django", principal=None)
    service.handle(lambda context: None)
    for method in "A", "B", "C", "D", "A":
        service.post(method=method)
    assert len(lines_of(caplog)) == 5  # the first one was forgotten


@pytest.mark.parametrize("level, is_logged", [(logging.NOTSET, True), (logging.ERROR, False)])
def test_only_a_level_silences_the_log_after_a_migration(
    tmp_path: pathlib.Path, level: int, is_logged: bool
) -> None:
    """The stock env.py calls fileConfig(), which changes the logging of the whole process."""
    program = f"""if True:
        import logging, alembic.command, alembic.config, flask
        from pg_idempotency.flask import idempotent

        logging.getLogger("pg_idempotency").setLevel({level})
        alembic.command.init(alembic.config.Config("alembic.ini"), "migrations")
        config = alembic.config.Config("alembic.ini")
        config.set_main_option("sqlalchemy.url", "sqlite://")
        alembic.command.upgrade(config, "head")

        app = flask.Flask("shop")
        app.post("/orders")(idempotent(lambda request: None)(lambda: "ordered"))
        app.test_client().post("/orders", headers={{"Idempotency-Key": "order-1"}})
    """
    package = pathlib.Path(pg_idempotency.__file__).parents[1]
    environment = {**os.environ, "PYTHONPATH": str(package)}
    command = [sys.executable, "-c", program]
    result = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)
    assert result.returncode == 0, result.stderr
    assert ("POST /orders got an Idempotency-Key" in result.stderr) == is_logged
