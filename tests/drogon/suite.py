#!/usr/bin/env python3
"""Runs the tests of the driver for Drogon, and prints a line per test.

inside.sh prepares the server.
"""

import argparse
import contextlib
import functools
import importlib
import re
import sys
import traceback
from collections.abc import Callable, Iterator

import behaviour
import law
import newest
import own_commits
from bed import DATABASE, running
from check import OWN_RUNS, PARTS
from client import Response
from not_offered import rules_left_out
from rules import RULES, Rule
from trial import POOL_SIZE, Target, Trial, expect, expect_fresh, expect_replay

Test = tuple[str, Callable[[], None]]

# After these rules, Drogon 1.9.0 aborts at its next reconnect, even without this library. So each
# gets its own process.
LOSE_A_CONNECTION = [
    "killed_session_gets_503_after_one_run",
    "session_killed_during_commit_gets_503_after_one_run",
    "lost_reply_to_commit_gets_the_first_response",
    "hook_runs_after_a_lost_reply_to_commit",
    "secret_is_shown_after_a_lost_reply_to_commit",
    "first_response_has_all_cookies_after_a_lost_reply",
    "slow_handler_whose_session_is_killed_does_not_run_again",
    "slow_handler_whose_connection_is_cut_does_not_run_again",
    "slow_handler_whose_commit_is_killed_does_not_run_again",
    "slow_handler_gets_its_response_after_a_lost_reply_to_commit",
    "slow_open_whose_session_is_killed_is_tried_again",
    "own_session_killed_before_the_commit_frees_the_key",
    "own_lost_connection_behind_a_200_is_not_stored",
    "own_lost_reply_to_commit_leaves_a_mark",
    "own_hook_runs_once_after_a_lost_reply_to_close",
]
# These rules end sessions until they are told to stop, and Drogon does not replace the sessions.
LOSE_MANY_CONNECTIONS = [
    "own_response_is_stored_when_the_database_is_back",
    "own_sent_success_whose_write_was_lost_is_a_case",
]


class TrustingTrial(Trial):
    def expect_proxy(self, route: str = "/plain") -> None:
        """The check would cause a reconnect.

        Other tests make it, with the same connection string.
        """


def try_on(target: Target, test: Callable[[Trial], None]) -> None:
    with contextlib.closing(Trial(target)) as trial:
        test(trial)


def try_alone(
    test: Callable[[Trial], None],
    *command: object,
    loses_connections: bool = False,
    **variables: str,
) -> None:
    with running(*command, loses_connections=loses_connections, **variables) as service:
        with contextlib.closing(TrustingTrial(service)) as trial:
            test(trial)


def place_of(rule: Rule) -> tuple[bool, int]:
    """As in check.py, the rules on the log come first, because each line comes only once."""
    return "log" not in rule.needs, list(PARTS).index(rule.part)


def conformance(options: argparse.Namespace) -> Iterator[Test]:
    for part in PARTS:
        importlib.import_module(f"rules.{part}")
    reasons = rules_left_out(["drogon"])
    command = [options.service, options.proxied, POOL_SIZE, 30_000]
    with running(*command, loses_connections=True) as service:
        for name, rule in sorted(RULES.items(), key=lambda item: place_of(item[1])):
            if rule.needs & set(OWN_RUNS):
                continue  # inside.sh runs the rules about a slow server side by side
            if name in reasons:
                print(f"# not offered: {name} ({reasons[name]})")
            elif name not in [*LOSE_A_CONNECTION, *LOSE_MANY_CONNECTIONS]:
                yield name, functools.partial(try_on, service, rule.test)
    kills = {name: RULES[name].test for name in LOSE_A_CONNECTION}
    ours = (
        own_commits.claim_survives_a_lost_reply_to_its_commit,
        own_commits.claim_survives_a_lost_end_of_its_transaction,
        own_commits.close_survives_a_lost_reply_to_its_commit,
    )
    for name, test in (kills | {test.__name__: test for test in ours}).items():
        yield name, functools.partial(try_alone, test, *command, loses_connections=True)
    command = [options.service, options.proxied, 16, 30_000]
    for name in LOSE_MANY_CONNECTIONS:
        yield name, functools.partial(try_alone, RULES[name].test, *command, loses_connections=True)


def handlers(options: argparse.Namespace) -> Iterator[Test]:
    with running(options.service, DATABASE, POOL_SIZE, 30_000) as service:
        for test in behaviour.TESTS + own_commits.TESTS:
            yield test.__name__, functools.partial(try_on, service, test)
        generated = functools.partial(law.random_handlers_keep_the_law, count=options.handlers)
        yield "random_handlers_keep_the_law", functools.partial(try_on, service, generated)
        generated = functools.partial(law.own_commits_change_nothing, count=options.handlers // 2)
        yield "own_commits_change_nothing", functools.partial(try_on, service, generated)
    for test, deadline in (
        (behaviour.deadline_ends_a_handler_that_never_responds, 500),
        (behaviour.blocking_handler_gets_the_only_connection, 20_000),
        (behaviour.blocking_handler_does_not_wait_for_each_request_with_a_key, 30_000),
        (behaviour.requests_with_keys_do_not_overtake_a_statement, 30_000),
        (own_commits.commit_runs_under_the_role_of_the_handler, 30_000),
    ):
        command = [options.service, DATABASE, 1, deadline]
        yield test.__name__, functools.partial(try_alone, test, *command)
    test = behaviour.timeout_of_the_pool_ends_each_wait_for_a_connection
    command = [options.service, DATABASE, 1, 0]
    yield test.__name__, functools.partial(try_alone, test, *command, POOL_TIMEOUT="0.5")
    test = behaviour.only_the_chosen_header_has_the_key
    command = [options.service, DATABASE, POOL_SIZE, 30_000]
    yield test.__name__, functools.partial(try_alone, test, *command, KEY_HEADER="X-Request-Key")


def middlewares_and_streams(options: argparse.Namespace) -> Iterator[Test]:
    command = [options.service, DATABASE, POOL_SIZE, 30_000]
    with running(*command, REQUEST_STREAMS="on") as service:
        for test in newest.TESTS:
            yield test.__name__, functools.partial(try_on, service, test)


def messages(options: argparse.Namespace) -> Iterator[Test]:
    for test in (law.round_trips_are_those_of_the_page, law.cut_at_any_message_has_one_effect):
        yield test.__name__, functools.partial(test, options.service)


def diff_of_the_page_protects_the_shop(t: Trial) -> None:
    def order() -> Response:
        return t.start(route="/orders", body=b'{"name": "tea"}', key=t.key).final_response()

    first = order()
    expect_fresh(first)
    expect_replay(order(), first)
    expect(t.post(route="/orders", body=b'{"name": "jam"}', key="").status, 201, "without a key")
    t.expect_effects("tea", "jam")


def page(options: argparse.Namespace) -> Iterator[Test]:
    test = diff_of_the_page_protects_the_shop
    yield test.__name__, functools.partial(try_alone, test, options.shop)


GROUPS = {
    group.__name__: group
    for group in (conformance, handlers, middlewares_and_streams, messages, page)
}


def passes(name: str, test: Callable[[], None]) -> bool:
    try:
        test()
    except Exception:
        print(f"not ok {name}\n{traceback.format_exc(limit=-2)}", flush=True)
        return False
    print(f"ok {name}", flush=True)
    return True


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("groups", nargs="+", choices=GROUPS)
    parser.add_argument("--service", required=True, help="the program of service.cpp")
    parser.add_argument(
        "--shop", required=True, help="the program of shop.cpp with the diff of the page"
    )
    parser.add_argument("--proxied", required=True, help="a connection string through proxy.py")
    parser.add_argument("--handlers", type=int, default=500, help="the number of random handlers")
    parser.add_argument("--only", default="", help="runs the tests whose name has this pattern")
    options = parser.parse_args()
    tests = (test for group in options.groups for test in GROUPS[group](options))
    results = [passes(name, test) for name, test in tests if re.search(options.only, name)]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
