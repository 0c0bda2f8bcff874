"""What a library tells the operator. Each line comes once per route, and names the route.

check.py runs these rules first, so that no other one has used up a line that must not come yet.
"""
import re

from rules import rule, rule_for_both
from rules.own_commits import OWN, expect_failure, expect_outcome_unknown
from script import ALWAYS, ORDER, RANDOM, THROW, action, failure, hook, in_attempts, script, write
from trial import Failure, Trial, expect, expect_fresh, expect_replay, new_key


def lines_with(t: Trial, route: str, words: str) -> list[str]:
    """A package names a route by its pattern, and other libraries by its action."""
    name = re.compile(rf"(POST /|conformance\.){route[1:]}(?![\w/])")
    return [line for line in t.log_lines() if words in line and name.search(line)]


def let_the_log_settle(t: Trial, route: str) -> None:
    """A library can log after its response, so this waits for a later request."""
    expect_fresh(t.post(ORDER, route, key=new_key()))


def the_line_with(t: Trial, route: str, words: str) -> str:
    t.wait_until(lambda: lines_with(t, route, words), f'a line on {route} with "{words}"')
    let_the_log_settle(t, route)
    lines = lines_with(t, route, words)
    expect(len(lines), 1, f"number of the lines {lines}")
    return lines[0]


def expect_in_order(line: str, *patterns: str) -> None:
    if not re.search(".*".join(patterns), line):
        raise Failure(f"expected {', then '.join(patterns)} in {line!r}")


@rule("log", "own_commits", "hooks", "watching")
def own_success_without_a_write_is_logged(t: Trial) -> None:
    earlier = lines_with(t, OWN, "without a write")
    for effect in write(), action("mark"), hook():
        expect_fresh(t.post(script(effect), OWN, key=new_key()))
    expect_fresh(t.post(script(RANDOM, status=422), OWN, key=new_key()), 422)
    let_the_log_settle(t, OWN)
    expect(lines_with(t, OWN, "without a write"), earlier, "lines after effects and an error")

    for _ in range(2):
        expect_fresh(t.post(script(RANDOM), OWN, key=new_key()))
    expect_in_order(the_line_with(t, OWN, "without a write"), "mark_?[eE]ffect")


@rule("log", "own_commits", "catch", "watching")
def own_error_that_is_stored_after_a_temporary_error_is_logged(t: Trial) -> None:
    words = "temporary database error"
    cancelled = action("catch", in_attempts(ALWAYS, failure("57014")))
    duplicate = action("catch", in_attempts(ALWAYS, failure("23505")))
    earlier = lines_with(t, OWN, words)
    for actions in [cancelled], [duplicate, write()]:
        expect_fresh(t.post(script(*actions, status=422), OWN, key=new_key()), 422)
    let_the_log_settle(t, OWN)
    expect(lines_with(t, OWN, words), earlier, "lines after a free key and a lasting error")

    for key in new_key(), new_key():
        first = t.post(script(cancelled, write("audit"), status=422), OWN, key=key)
        expect_replay(t.post(ORDER, OWN, key=key), first)
    expect_in_order(the_line_with(t, OWN, words), "bookkeeping_tables")


@rule("log", "own_commits", "watching")
def own_unknown_outcome_is_logged_with_its_remedies(t: Trial) -> None:
    expect_failure(t.post(script(write(), THROW), OWN))
    for _ in range(2):
        expect_outcome_unknown(t, "order")
    line = the_line_with(t, OWN, "outcome_unknown")
    expect_in_order(line, "rate limiter", "bookkeeping_tables", "temporary_?[sS]tatuses", "atomic")


@rule_for_both("log", "late_users")
def late_user_is_logged_and_gets_no_replay(t: Trial, route: str) -> None:
    """A replay would come after the first part of the handler, which may have charged a card."""
    earlier = lines_with(t, route, "only after")
    expect_fresh(t.post(ORDER, route, user=""))
    let_the_log_settle(t, route)
    expect(lines_with(t, route, "only after"), earlier, "lines after a visitor and a user")

    for _ in range(2):
        expect_fresh(t.post(ORDER, route, user="", headers=[("Late-User", t.user)]))
    line = the_line_with(t, route, "only after")
    expect_in_order(line, f"POST {route}", "exclude")
