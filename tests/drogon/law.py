"""A keyed success has committed what the handler commits without a key.

Else the request commits nothing.
"""

import collections
import contextlib
import itertools
import random

from bed import running, start_proxy
from script import RANDOM, Action, action, failure, insert, script, write
from trial import Trial, expect, expect_problem, expect_replay, new_key

# Each name shows which rows its transaction had before, so the order of statements counts too.
TALLY = (
    "INSERT INTO conformance.effects SELECT '{0} ' || count(*) FROM conformance.effects WHERE "
    "name LIKE '{0} %'"
)


class Programs:
    """Makes handlers whose result does not depend on timing."""

    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)
        self.numbers = itertools.count()

    def actions(self, depth: int = 0, in_transaction: bool = False) -> list[Action]:
        owner = f"owner{next(self.numbers)}"
        return [self.one(owner, depth, in_transaction) for _ in range(self.chance.randint(1, 4))]

    def one(self, owner: str, depth: int, in_transaction: bool) -> Action:
        weights = {
            "sql": 20,
            "send": 6,
            "query": 4,
            "sleep": 2,
            "catch": 1,
            "fail": 0.5,
            "throw": 0.5,
        }
        if depth < 2:  # with three transactions at once, the pool has one more connection
            weights |= {"outside": 5} if in_transaction else {"commit": 12, "rollback": 8}
        [verb] = self.chance.choices(list(weights), list(weights.values()))
        if verb in ("commit", "rollback", "outside"):
            inner = self.actions(depth + 1, verb != "outside")
            # After an error, Drogon never calls the commit callback.
            may_wait = "'catch'" not in str(inner)
            return action(
                verb, self.chance.choice(["drop", "wait"]) if may_wait else "drop", *inner
            )
        return {
            "sql": action("sql", TALLY.format(owner)),
            "send": action("send", insert(f"sent{next(self.numbers)}")),
            "query": action(
                "query", f"SELECT count(*) FROM conformance.effects WHERE name LIKE '{owner} %'"
            ),
            "sleep": action("sleep", "1"),
            "catch": action("catch", failure("23505")),
            "fail": action("sql", failure("23505")),
            "throw": action("throw"),
        }[verb]


def take_effects(t: Trial) -> list[str]:
    """Waits until the service has ended all work, and each connection is back in its pool."""
    expect(t.post(route="/drain", key="").status, 200, "status of /drain")
    effects = t.effects()
    t.value("WITH gone AS (DELETE FROM conformance.effects) SELECT 1")
    return effects


def random_handlers_keep_the_law(t: Trial, count: int) -> None:
    outcomes: collections.Counter[str] = collections.Counter()
    for seed in range(count):
        programs = Programs(seed)
        handler = script(*programs.actions(), status=programs.chance.choice([201] * 9 + [404]))
        plain = t.post(handler, key="")
        expected = take_effects(t)
        t.key = new_key()
        keyed = t.post(handler)
        is_refused = keyed.status == 500 and b"internal_error" in keyed.body
        if not is_refused:
            expect(keyed.status, plain.status, f"status for seed {seed}")
            if keyed.status != 500:
                expect(keyed.json(), plain.json(), f"results and errors for seed {seed}")
        if keyed.status == 201:
            expect_replay(t.post(handler), keyed)
        expect(take_effects(t), expected if keyed.status == 201 else [], f"rows for seed {seed}")
        outcomes["refused" if is_refused else str(keyed.status)] += 1
    print(f"# {count} handlers: {dict(outcomes)}")
    expect(outcomes["201"] > count / 2, True, "most handlers succeed")


def own_commits_change_nothing(t: Trial, count: int) -> None:
    """Each handler responds with a 500. Its retry may run only if it has committed nothing."""
    for seed in range(count):
        handler = script(*Programs(seed).actions(), status=500)
        plain = t.post(handler, "/own", key="")
        expected = take_effects(t)
        t.key = new_key()
        expect(t.post(handler, "/own").json(), plain.json(), f"results and errors for seed {seed}")
        expect(take_effects(t), expected, f"rows for seed {seed}")
        if expected:
            expect_problem(t.post(script(), "/own"), 409, "outcome_unknown")


def cut_at_any_message_has_one_effect(program: str) -> None:
    """Each cut gets a new process, since Drogon 1.9.0 can lose the connection's place
    in its pool.
    """
    handler = script(write(), action("rollback", "", write("undone")), RANDOM)
    proxy, conninfo = start_proxy()
    statuses: collections.Counter[int] = collections.Counter()
    for message in itertools.count():
        proxy.watch(cut_at=message)
        with (
            running(program, conninfo, 2, 1000, loses_connections=True) as service,
            contextlib.closing(Trial(service)) as t,
        ):
            first = t.post(handler)
            if not proxy.has_cut and first.status == 201:
                break
            expect(first.status in (201, 503), True, f"{first} after a cut at message {message}")
            statuses[first.status] += 1
            t.wait_until(lambda: t.post(handler).status == 201, "a successful retry")
            if first.status == 201:
                expect_replay(t.post(handler), first)
            expect(t.effects(), ["order"], f"rows after a cut at message {message}")
    print(f"# {message} cuts, first responses: {dict(statuses)}")
    expect(message > 50, True, "there were many cuts")


def round_trips_are_those_of_the_page(program: str) -> None:
    proxy, conninfo = start_proxy()
    with (
        running(program, conninfo, 1, 30_000) as service,
        contextlib.closing(Trial(service)) as t,
    ):

        def count(key: str, route: str = "/plain") -> int:
            proxy.watch()
            t.post(script(write()), route, key=key)
            t.post(script(write()), key="")  # waits for the connection
            return proxy.kinds.count(b"S") - 1  # each round trip ends with a Sync

        count(new_key())  # the first request also looks for the functions
        expect([count(""), count(t.key), count(t.key)], [1, 7, 3], "without a key, new, replay")
        keys = ["", *2 * [new_key()]]
        expect([count(key, "/own") for key in keys], [1, 17, 5], "the same with own commits")
