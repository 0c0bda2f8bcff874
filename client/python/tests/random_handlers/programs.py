"""Generates programs. Each action is a single draw, so they are cheap and shrink well."""

import dataclasses

from hypothesis import strategies

# How often each action is drawn. interpreters.py says what they do.
WEIGHTS = {
    "write": 40,
    "commit": 30,
    "begin": 20,
    "rollback": 14,
    "read": 8,
    "call": 8,
    "lock_rows": 4,
    "fail": 8,
    "fail_in_driver": 4,
    "savepoint": 10,
    "rollback_to": 6,
    "release": 4,
    "several": 4,
    "several_with_savepoint": 2,
    "copy": 4,
    "failed_copy": 2,
    "cursor": 4,
    "set_role": 3,
    "set_path": 3,
    "set_flag": 3,
    "child": 6,
    "parent": 4,
    "hook": 6,
    "many_writes": 1,
    "commit_as_sql": 1,
}
SESSIONS = 3
# The session of an action says where it runs:
SEQUENTIAL = "sequential"  # one session after the other
INTERLEAVED = "interleaved"  # open sessions take turns in one thread
PARALLEL = "parallel"  # each session in a task
UNAWAITED = "unawaited"  # the same, and the handler does not wait for the tasks
STEPS = "steps"  # each session in a step
RESPONSES = ["json"] * 8 + ["page", "redirect", "empty", "binary", "stream", "307", "409", "raise"]


@dataclasses.dataclass(frozen=True)
class Action:
    kind: str
    session: int

    def __repr__(self):
        return f"{self.session}:{self.kind}"


@dataclasses.dataclass(frozen=True)
class Program:
    shape: str
    actions: list
    response: str
    commits_at_end: bool

    def numbered(self, session=None):
        """The number of an action names its rows and errors."""
        actions = enumerate(self.actions)
        return [(number, action) for number, action in actions if session in (None, action.session)]


def programs(shapes):
    actions = [
        Action(kind, session)
        for kind, weight in WEIGHTS.items()
        for session in [0, *range(SESSIONS)] * weight
    ]
    return strategies.builds(
        _program,
        strategies.sampled_from(shapes),
        strategies.lists(strategies.sampled_from(actions), min_size=4, max_size=16),
        strategies.sampled_from(RESPONSES),
        strategies.sampled_from([True, True, True, False]),
    )


def _program(shape, actions, response, commits_at_end):
    if shape == UNAWAITED:
        response = "json"  # late work does not depend on the response
    return Program(shape, actions, response, commits_at_end)
