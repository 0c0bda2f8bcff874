"""Handlers in steps: names, refusals and hooks."""

import contextlib

import pytest
from database import effects, fail_with
from services import WITH_SQLALCHEMY, Response
from sqlalchemy import text


def test_name_that_is_used_twice_is_an_error_even_if_it_is_caught(service, caplog):
    @service.handle_in_steps
    def handler(context):
        for step, item in ("reserve", "a"), ("reserve", "b"), ("ship", "c"):
            with contextlib.suppress(Exception):
                context.step(step, lambda: context.write(item))

    assert (service.post().status, effects()) == (500, ["a"])
    assert "'reserve' is used twice" in caplog.text


def test_step_can_run_after_one_that_raised_an_error(service):
    @service.handle_in_steps
    def handler(context):
        with contextlib.suppress(Exception):
            context.step("reserve", lambda: context.execute(fail_with("check_violation")))
        context.step("waitlist", lambda: context.write("waiting"))

    assert (service.post().status, effects()) == (201, ["waiting"])


def test_timeout_of_a_step_is_not_stored_as_a_final_status(service):
    @service.handle_in_steps
    def handler(context):
        with contextlib.suppress(Exception):
            context.step("reserve", lambda: context.execute(fail_with("query_canceled")))
        return Response(409)

    assert service.post().status == 503


def test_hook_of_a_step_that_rolls_back_does_not_run(service):
    seen = []

    @service.handle_in_steps
    def handler(context):
        def reserve():
            context.on_commit(lambda: seen.append("step"))
            raise LookupError("sold out")

        context.on_commit(lambda: seen.append("request"))
        with contextlib.suppress(LookupError):
            context.step("reserve", reserve)

    assert (service.post().status, seen) == (201, ["request"])


def test_hook_of_a_step_inside_of_a_step_runs_after_the_commit(service):
    seen = []

    @service.handle_in_steps
    def handler(context):
        def inner():
            context.write("inner")
            context.on_commit(lambda: seen.append("inner" in effects()))

        context.step("outer", lambda: context.step("inner", inner))

    assert (service.post().status, seen) == (201, [True])


def test_write_before_the_first_step_stays(service):
    @service.handle_in_steps
    def handler(context):
        context.write("audit")
        context.step("reserve", lambda: context.write("reserved"))

    assert (service.post().status, effects()) == (201, ["audit", "reserved"])


@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
def test_step_commits_a_session_that_is_open(service):
    @service.handle_in_steps
    def handler(context):
        with service.session() as session:
            session.execute(text("INSERT INTO effects VALUES ('audit')"))
            context.step("reserve", lambda: context.write("reserved"))

    assert (service.post().status, effects()) == (201, ["audit", "reserved"])


@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
def test_step_that_does_not_commit_its_write_is_an_error(service, caplog):
    @service.handle_in_steps
    def handler(context):
        with service.session() as session:
            statement = text("INSERT INTO effects VALUES ('reserved')")
            context.step("reserve", lambda: session.execute(statement).rowcount)
            session.commit()

    assert (service.post().status, effects()) == (500, [])
    assert "Commit its session inside of the step" in caplog.text
