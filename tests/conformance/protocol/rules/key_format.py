"""A service that is set up like the first examples: it accepts any key, and has own commits unless
a route says otherwise. Its routes are those below /any.
"""

import secrets

from rules import rule, rule_for_both
from script import JSON, ORDER, RANDOM, THROW, Action, script, step, write
from trial import Trial, expect, expect_fresh, expect_replay


def expect_any_key_is_replayed(t: Trial, route: str, handler: str = ORDER) -> None:
    key = f"order-{secrets.token_hex(4)}"
    first = t.post(handler, route, key=key)
    expect_fresh(first)
    expect_replay(t.post(handler, route, key=key), first)
    t.expect_effects("order")


@rule("key_format")
def any_key_is_replayed(t: Trial) -> None:
    expect_any_key_is_replayed(t, "/any/plain")


@rule("key_format", "own_commits")
def own_any_key_is_replayed(t: Trial) -> None:
    expect_any_key_is_replayed(t, "/any/own")


@rule("key_format", "steps")
def any_key_is_replayed_after_steps(t: Trial) -> None:
    expect_any_key_is_replayed(t, "/any/steps", script(step("order", write(), RANDOM)))


@rule("key_format")
def key_format_holds_only_for_its_service(t: Trial) -> None:
    expect_fresh(t.post(ORDER, "/any/plain", key="order-1"))
    expect_fresh(t.post(ORDER, "/plain", key="order-2"), 400)
    t.expect_effects("order")


def expect_retry_runs_after(t: Trial, *ending: Action) -> None:
    expect_fresh(t.post(script(write("address"), *ending, status=500), "/any/own"), 500)
    expect_fresh(t.start(ORDER, "/any/own").final_response())
    t.expect_effects("address", "order")


@rule("key_format", "own_commits", "temporary_statuses")
def own_listed_500_frees_the_key(t: Trial) -> None:
    expect_retry_runs_after(t)


@rule("key_format", "own_commits", "temporary_statuses")
def own_listed_500_frees_the_key_after_an_exception(t: Trial) -> None:
    expect_retry_runs_after(t, THROW)


@rule("key_format", "own_commits", "one_transaction")
def atomic_route_among_own_commits_is_one_transaction(t: Trial) -> None:
    expect_fresh(t.post(script(write("address"), THROW), "/any/plain"), 500)
    t.expect_nothing_committed()
    expect_fresh(t.post(ORDER, "/any/plain"))
    t.expect_effects("order")


@rule_for_both("key_format", "placeholder_keys", routes=("/any/plain", "/any/own"))
def key_undefined_gets_400(t: Trial, route: str) -> None:
    """A client with a missing variable would send this key with all of its requests."""
    expect_fresh(t.post(ORDER, route, key="undefined"), 400)
    t.expect_effects()


@rule("key_format", "own_commits", "status_307")
def own_client_follows_a_307_with_its_key(t: Trial) -> None:
    """The new address needs an action of its own, or the request would be a reuse of the key."""
    location = t.path("/any/own")
    moved = script(write("visit"), status=307, headers=[*JSON, ("Location", location)])
    redirect = t.post(moved, "/own")
    expect_fresh(redirect, 307)
    first = t.post(ORDER, "/any/own")
    expect_fresh(first)

    replay = t.post(moved, "/own")
    expect_replay(replay, redirect)
    expect(replay.header("Location"), location, "Location of the replay")
    expect_replay(t.post(ORDER, "/any/own"), first)
    t.expect_effects("visit", "order")
