"""A handler or a pool drops the session's prepared statements, among them those of the library."""

from rules import rule, rule_for_both
from rules.own_commits import OWN
from script import COUNT, script, sql, write
from trial import Trial, expect_fresh, expect_replay, new_key

WARM_UP = 12  # requests, after which each library has prepared what it prepares


def expect_one_run_around(t: Trial, route: str, statement: str) -> None:
    """Each place of the statement comes after requests that have prepared everything again."""
    read = sql("SELECT 1")
    for actions in (
        (sql(statement), read, write("first"), write("second")),
        (read, write("first"), sql(statement), write("second")),
        (read, write("first"), write("second"), sql(statement)),
    ):
        for _ in range(WARM_UP):
            expect_fresh(t.post(script(read, COUNT), route, key=new_key()))
        t.key = new_key()
        first = t.post(script(*actions), route)
        expect_fresh(first)
        expect_replay(t.post(script(*actions), route), first)
    t.expect_effects(*["first"] * 3, *["second"] * 3)


@rule_for_both("sessions")
def handler_can_deallocate_all(t: Trial, route: str) -> None:
    expect_one_run_around(t, route, "DEALLOCATE ALL")


@rule("own_commits", "sessions")
def own_handler_can_discard_all(t: Trial) -> None:
    expect_one_run_around(t, OWN, "DISCARD ALL")
