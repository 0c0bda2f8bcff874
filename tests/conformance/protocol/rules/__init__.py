"""The list of all tests. Each module of this package adds those of one part of docs/protocol.md."""

import functools
from collections.abc import Callable
from dataclasses import dataclass

from trial import Trial

Test = Callable[[Trial], None]
RouteTest = Callable[[Trial, str], None]

# A library can lack these. README.md says what each one means.
FEATURES = """catch causes command_tags correlation_id create_principal deadlines derived_keys
    failover form_keys guests hooks ignored_fields location log one_transaction optional_key proxy
    queries required_key sealing second_attempt secrets sessions slow_server steps tenant
    transactions ttl uploads watching""".split()
# These are tested only for a service that asks for them.
FEATURES_ON_REQUEST = """added_ignored_fields body_limits bookkeeping early_connection
    early_transaction empty_keys empty_users events existing_handler grants idle_timeout key_format
    late_users late_work logged_cases logged_cookies logged_users lost_keys lost_marks native
    outer_commit own_commits placeholder_keys replay_cookies response_object roles side_work
    slow_attempts status_307 status_408 temporary_statuses thrown_errors thrown_redirects
    thrown_values time_limits transfer_encoding untyped_bodies version_check""".split()
FEATURES += FEATURES_ON_REQUEST


@dataclass(frozen=True)
class Rule:
    test: Test
    needs: frozenset[str]

    @property
    def part(self) -> str:
        """The name of the module that has the rule."""
        return self.test.__module__.removeprefix("rules.")


RULES: dict[str, Rule] = {}


def rule(*needs: str, name: str | None = None) -> Callable[[Test], Test]:
    """Adds a test that needs these features. By default it has the name of its function.

    A test is about one transaction unless it needs own_commits.
    """
    if "own_commits" not in needs:
        needs = (*needs, "one_transaction")

    def add(test: Test) -> Test:
        assert set(needs) <= set(FEATURES) and (name or test.__name__) not in RULES
        RULES[name or test.__name__] = Rule(test, frozenset(needs))
        return test

    return add


def rule_for_both(
    *needs: str, name: str | None = None, routes: tuple[str, str] = ("/plain", "/own")
) -> Callable[[RouteTest], RouteTest]:
    """Adds a test for the first route, and one with the prefix own_ for the second."""

    def add(test: RouteTest) -> RouteTest:
        plain_name = name or test.__name__
        rule(*needs, name=plain_name)(_on_route(test, routes[0]))
        rule("own_commits", *needs, name=f"own_{plain_name}")(_on_route(test, routes[1]))
        return test

    return add


def _on_route(test: RouteTest, route: str) -> Test:
    @functools.wraps(test)  # so that the rule stays in the part of its test
    def run(t: Trial) -> None:
        test(t, route)

    return run
