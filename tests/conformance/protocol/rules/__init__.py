"""The list of all tests. Each module of this package adds those of one part of docs/protocol.md."""
from collections.abc import Callable
from dataclasses import dataclass

from trial import Trial

Test = Callable[[Trial], None]

# A library can lack these. README.md says what each one means.
FEATURES = """catch causes command_tags correlation_id create_principal derived_keys form_keys
    guests has_effect hooks ignored_fields location older_fingerprints optional_key proxy queries
    required_key resource_id secrets steps tenant transactions ttl uploads""".split()
# These came with version 1.4. A service that was written before has none of their routes.
FEATURES_ON_REQUEST = "late_work own_commits replay_cookies side_work temporary_statuses".split()
FEATURES += FEATURES_ON_REQUEST


@dataclass(frozen=True)
class Rule:
    test: Test
    needs: frozenset[str]


RULES: dict[str, Rule] = {}


def rule(*needs: str, name: str | None = None) -> Callable[[Test], Test]:
    """Adds a test that needs these features. By default it has the name of its function."""

    def add(test: Test) -> Test:
        assert set(needs) <= set(FEATURES) and (name or test.__name__) not in RULES
        RULES[name or test.__name__] = Rule(test, frozenset(needs))
        return test

    return add
