"""The middleware for net/http behind Echo's bridge. The handlers are in echo_routes.go."""
import pytest
from middleware_test import trial
from script import ORDER, THROW, script, write
from trial import Trial, expect_fresh, expect_problem, expect_replay

__all__ = ["trial"]  # the fixture t


@pytest.mark.parametrize(
    ("ending", "handler", "status"),
    [
        ("error", script(write(), status=400), 400),
        ("error", script(write(), status=503), 503),
        ("response", script(write(), THROW), 500),
        ("late_panic", script(write(), status=400), 400),
    ],
    ids=["returned_400", "returned_503", "panic", "panic_after_a_400"],
)
def test_error_reaches_the_client_as_without_a_key(
    t: Trial, ending: str, handler: str, status: int
) -> None:
    plain, first, retry = (
        t.post(handler, f"/echo/plain/{ending}", key=key) for key in ("", t.key, t.key)
    )
    expect_fresh(first, status)
    assert (first.status, first.body) == (plain.status, plain.body)
    assert first.header("Content-Type") == plain.header("Content-Type")
    expect_problem(retry, 409, "outcome_unknown")
    t.expect_effects("order", "order")


def test_written_response_is_replayed(t: Trial) -> None:
    first = t.post(ORDER, "/echo/plain/response")
    expect_fresh(first)
    expect_replay(t.post(ORDER, "/echo/plain/response"), first)


def test_error_is_replayed_if_it_is_written_behind_the_middleware(t: Trial) -> None:
    first = t.post(script(write(), status=400), "/echo/whole/error")
    expect_fresh(first, 400)
    expect_replay(t.post(ORDER, "/echo/whole/error"), first)
    t.expect_effects("order")
