"""A key does not change what the handlers of an existing service can do."""

from pathlib import Path
from typing import Any

import pytest
from bed import block, take_rows
from client import Response
from script import KILL_SESSION, ORDER, THROW, Action, action, failure, hook, in_attempts, script
from script import insert, sql, step, write
from trial import Trial, expect_fresh, expect_problem, expect_replay

BLAME_CLIENT = [("Blame-Client", "yes")]
ITEM = sql("INSERT INTO items VALUES (1)")


def handle(
    t: Trial, handler: str = ORDER, rules: str = "plain", method: str = "POST", **request: Any
) -> Response:
    """Through Database::handle, as on a server without an adapter."""
    headers = [("Rules", rules), ("Method", method), *BLAME_CLIENT]
    return t.post(handler, "/handle", headers=headers, **request)


# --- The defaults.


def test_operation_with_only_an_action_is_protected_and_its_key_is_optional(t: Trial) -> None:
    first = handle(t)
    expect_replay(handle(t), first)
    expect_fresh(handle(t, key=""))
    t.expect_effects("order", "order")


def test_operation_that_says_keyed_requires_a_key(t: Trial) -> None:
    assert handle(t, rules="required", key="").status == 400
    t.expect_effects()


@pytest.mark.parametrize("method", ["GET", "HEAD", "OPTIONS", "TRACE"])
def test_key_of_a_safe_method_is_ignored(t: Trial, method: str) -> None:
    for _ in range(2):
        expect_fresh(handle(t, method=method))
    t.expect_attempts(2)


def test_function_that_returns_no_keyed_operation_leaves_the_request_alone(t: Trial) -> None:
    for _ in range(2):
        expect_fresh(t.post(route="/chosen", headers=[("Rules", "query")]))
    t.expect_effects("order", "order")


@pytest.mark.parametrize("route", ["/plain", "/required", "/own"])
@pytest.mark.parametrize(
    "headers, body",
    [
        ([], b"Added"),
        ([("Content-Type", "application/json")], b"Added"),
        ([("Content-Type", "image/png")], b"\x89\0\xff"),
    ],
    ids=["no type", "wrong type", "binary"],
)
def test_any_response_to_a_query_is_replayed(
    t: Trial, route: str, headers: list[tuple[str, str]], body: bytes
) -> None:
    handler = script(write(), headers=headers, body=body)
    bare = t.post(script(headers=headers, body=body), "/bare")
    first, retry = (t.post(handler, f"{route}?size=2") for _ in range(2))
    expect_replay(retry, first)
    for response in (first, retry):
        assert response.body == body
        assert response.header("Content-Type") == bare.header("Content-Type")
    assert t.post(handler, f"{route}?size=3").status == 422
    t.expect_effects("order")


def test_copy_of_the_database_lends_the_connection_of_the_request(t: Trial) -> None:
    expect_fresh(t.post(route="/copy"))
    t.expect_effects("order")


@pytest.mark.parametrize("route", ["/by_value", "/by_address"])
def test_pool_function_can_return_a_connection_or_a_pointer(t: Trial, route: str) -> None:
    first = t.post(route=route)
    expect_replay(t.post(route=route), first)
    expect_fresh(t.post(route=route, key=""))
    t.expect_effects("order", "order")


@pytest.mark.parametrize("route", ["/exhausted", "/own_exhausted"])
def test_pool_that_returns_null_gives_a_503(t: Trial, route: str) -> None:
    assert t.post(route=route).status == 503


@pytest.mark.parametrize("key", [None, ""], ids=["keyed", "without a key"])
def test_work_can_have_a_name(t: Trial, key: str | None) -> None:
    assert t.post(script(action("named", insert("order"))), key=key).json() == ["checkout"]
    t.expect_effects("order")


def test_header_can_have_another_name_also_for_an_upload(t: Trial) -> None:
    def upload(content: bytes, header: str) -> Response:
        body = b'--x\r\nContent-Disposition: form-data; name="f"\r\n\r\n%b\r\n--x--\r\n' % content
        form, key = "multipart/form-data; boundary=x", [(header, t.key)]
        return t.post(route="/renamed", body=body, content_type=form, key="", headers=key)

    first = upload(b"a", "X-Request-Key")
    expect_replay(upload(b"a", "x-request-key"), first)
    assert upload(b"b", "X-Request-Key").status == 422
    expect_fresh(upload(b"a", "Idempotency-Key"))
    t.expect_effects("order", "order")


# --- Exceptions.


@pytest.mark.parametrize("route", ["/plain", "/required"])
@pytest.mark.parametrize("mistake", [THROW, sql(failure("23505"))], ids=["own", "libpqxx"])
def test_exception_reaches_the_server_after_the_rollback(
    t: Trial, route: str, mistake: Action
) -> None:
    bare = t.post(script(mistake), "/bare", headers=BLAME_CLIENT)
    keyed = t.post(script(write(), hook(), mistake), route, headers=BLAME_CLIENT)
    assert (keyed.status, keyed.body) == (422, bare.body)
    t.expect_nothing_committed()
    expect_fresh(t.post(route=route))


def test_exception_with_own_commits_reaches_the_server(t: Trial) -> None:
    assert t.post(script(write(), THROW), "/own", headers=BLAME_CLIENT).status == 422
    expect_problem(t.post(route="/own"), 409, "outcome_unknown")
    t.expect_effects("order")


def test_exception_passes_through_handle(t: Trial) -> None:
    assert handle(t, script(write(), THROW)).status == 422
    t.expect_nothing_committed()


@pytest.mark.parametrize(
    "rules, handler", [("required", script(THROW)), ("steps", script(step("one", THROW)))]
)
def test_handle_does_not_throw_if_a_key_is_required(t: Trial, rules: str, handler: str) -> None:
    assert handle(t, handler, rules).json()["status"] == 500


def test_wrapped_loss_of_the_connection_gets_a_503(t: Trial) -> None:
    handler = script(write(), action("wrap", in_attempts(1, KILL_SESSION)))
    expect_fresh(t.post(handler, headers=BLAME_CLIENT), 503)
    t.expect_nothing_committed()


@pytest.mark.parametrize(
    "route, handler",
    [
        ("/plain", script(block("ignore", block("pqxx_work", write())), THROW)),
        ("/plain", script(step("one", write()))),
        ("/stream", ORDER),
    ],
    ids=["caught", "step", "stream"],
)
def test_refusal_is_not_blamed_on_the_client(t: Trial, route: str, handler: str) -> None:
    assert t.post(handler, route, headers=BLAME_CLIENT).json()["status"] == 500
    t.expect_nothing_committed()


# --- Hooks.

EACH_WAY = pytest.mark.parametrize(
    "route, key",
    [("/plain", None), ("/own", None), ("/plain", "")],
    ids=["one transaction", "own commits", "without a key"],
)


@EACH_WAY
@pytest.mark.parametrize("end", ["rollback", "forget"])
def test_hook_ends_with_its_subtransaction(t: Trial, end: str, route: str, key: str | None) -> None:
    kept = block("commit", write("kept"), hook("inner"))
    lost = block(end, write("lost"), hook("lost"), block("commit", write("lost"), hook("lost")))
    work = block("commit", hook("before"), kept, lost, hook("after"))
    expect_fresh(t.post(script(work), route, key=key))
    t.expect_effects("before", "kept", "inner", "after")


@EACH_WAY
def test_hook_ends_with_a_savepoint_in_sql(t: Trial, route: str, key: str | None) -> None:
    undo = sql("ROLLBACK TO a")
    work = block("commit", hook("before"), sql("SAVEPOINT a"), hook("lost"), undo, undo, hook())
    expect_fresh(t.post(script(work), route, key=key))
    t.expect_effects("before", "hook")


@EACH_WAY
def test_hook_of_a_failed_transaction_does_not_run(t: Trial, route: str, key: str | None) -> None:
    twice = block("ignore", action("parameter", "INSERT INTO items VALUES ($1)"))
    work = block("commit", hook("lost"), ITEM, twice)
    expect_fresh(t.post(script(block("ignore", work)), route, key=key))
    t.expect_effects()


# --- A plain SET. The driver cannot tell it from SET LOCAL until the handler resets it.


@pytest.mark.parametrize(
    "setting, name", [("search_path = other", "search_path"), ("ROLE clerk", "ROLE")]
)
def test_plain_set_that_was_undone_too_early_is_refused(
    t: Trial, log: Path, setting: str, name: str
) -> None:
    reset = block("ignore", sql(f"RESET {name}"))
    expect_fresh(t.post(script(sql(f"SET {setting}"), ITEM, reset)), 500)
    assert not any(take_rows(t))
    assert "plain SET" in log.read_text()


@pytest.mark.parametrize(
    "actions",
    [
        [block("commit", sql("SET search_path = other"), ITEM), sql("RESET search_path")],
        [block("nontransaction", sql("SET search_path = other")), ITEM, sql("RESET search_path")],
        [sql("SET statement_timeout = '1h'"), ITEM, sql("RESET statement_timeout")],
        [
            sql("SET LOCAL search_path = other"),
            block("commit", ITEM, sql("SET ROLE clerk"), sql("RESET ROLE")),
        ],
    ],
    ids=["used in its Work", "nontransaction", "timeout", "another setting"],
)
def test_plain_set_that_has_its_effect_is_served(t: Trial, actions: list[Action]) -> None:
    expect_fresh(t.post(script(*actions), "/bare"))
    expected = take_rows(t)
    expect_fresh(t.post(script(*actions)))
    assert take_rows(t) == expected
