#!/usr/bin/env python3
"""Plants faults into a history that is right, one at a time, and shows that the judge finds each
one: planted.py FILE
"""
import copy
import json
import sys
import uuid
from typing import Callable, Optional

from judge import ID, Line, judge, meaning

History = list[Line]  # of one key, with its effects at the end


def finals(history: History) -> History:
    return [line for line in history[:-1] if meaning(line) == "final"]


def is_replay(line: Line) -> bool:
    return bool(line["replay"])


def other_id(line: Line) -> str:
    return ID.sub(str(uuid.uuid4()), line["response"])


def second_effect(history: History) -> None:
    history[-1]["effects"].append(str(uuid.uuid4()))


def lost_effect(history: History) -> None:
    history[-1]["effects"].clear()


def effect_of_a_refusal(history: History) -> None:
    history[-1]["effects"].append(str(uuid.uuid4()))


def replay_of_another_response(history: History) -> None:
    replay = next(filter(is_replay, finals(history)))
    replay["response"] = other_id(replay)


def replay_with_another_status(history: History) -> None:
    next(filter(is_replay, finals(history)))["status"] = 200


def second_first_response(history: History) -> None:
    next(filter(is_replay, finals(history)))["replay"] = False


def success_for_another_body(history: History) -> None:
    next(filter(is_replay, finals(history)))["body"] = "another"


def refusal_of_the_same_body(history: History) -> None:
    replay = next(filter(is_replay, finals(history)))
    replay.update(status=422, response='{"code": "idempotency_key_reuse", "detail": ""}')
    if replay.get("marks_first"):  # until the first response, a passing mark could explain it
        late = max(line["received"] for line in history[:-1]) + 1
        replay.update(sent=late, received=late + 1)


def replay_before_the_first_request(history: History) -> None:
    next(filter(is_replay, finals(history)))["received"] = (
        min(line["sent"] for line in history[:-1]) - 1
    )


def handler_that_ran_again(history: History) -> None:
    late = max(line["received"] for line in finals(history)) + 1
    failure = {"status": 500, "response": '{"code": "demo_status", "detail": ""}', "replay": False}
    history.insert(0, {**history[0], "sent": late, "received": late + 1, **failure})


def write_that_ran_again(history: History) -> None:
    history.insert(
        0,
        {
            **history[0],
            "status": 500,
            "response": '{"code": "demo_status_after_write"}',
            "replay": False,
        },
    )


def unknown_outcome_without_a_write(history: History) -> None:
    history[:-1] = [
        {**history[0], "status": 409, "response": '{"code": "outcome_unknown"}', "replay": False}
    ]
    lost_effect(history)


FAULTS: list[tuple[Callable[[History], None], bool]] = [  # with whether the key needs a success
    (second_effect, True),
    (lost_effect, True),
    (effect_of_a_refusal, False),
    (replay_of_another_response, True),
    (replay_with_another_status, True),
    (second_first_response, True),
    (success_for_another_body, True),
    (refusal_of_the_same_body, True),
    (replay_before_the_first_request, True),
    (handler_that_ran_again, True),
]
FAULTS_OF_OWN_COMMITS = [
    *FAULTS[:-1],
    (write_that_ran_again, True),
    (unknown_outcome_without_a_write, True),
]
FAULTS_OF_MARKING_FIRST = [*FAULTS_OF_OWN_COMMITS, (handler_that_ran_again, True)]


def fitting(histories: list[History], needs_success: bool) -> Optional[History]:
    """A key with a first response, a replay of it, and an effect if it needs one."""
    for history in histories:
        seen = {is_replay(line) for line in finals(history)}
        has_one_response = len({line["response"] for line in finals(history)}) == 1
        if (
            seen == {True, False}
            and has_one_response
            and bool(history[-1]["effects"]) == needs_success
        ):
            return history
    return None


def main() -> None:
    with open(sys.argv[1], encoding="utf-8") as file:
        lines = [json.loads(line) for line in file]
    by_key: dict[str, History] = {}
    for line in lines:
        by_key.setdefault(line["key"], []).append(line)
    failed = False
    faults, mode = FAULTS, ""
    if "marks_first" in lines[0]:
        faults, mode = FAULTS_OF_MARKING_FIRST, " with an early mark"
    elif "own_commits" in lines[0]:
        faults, mode = FAULTS_OF_OWN_COMMITS, " with own commits"
    for plant, needs_success in faults:
        history = copy.deepcopy(fitting(list(by_key.values()), needs_success))
        name = plant.__name__.replace("_", " ") + mode
        if history is None:
            print(f"not ok {name}: no key of this history can have it")
            failed = True
            continue
        plant(history)
        wrong = judge(history)
        print(f"{'ok' if wrong else 'not ok'} a planted {name} is found")
        for part in wrong.values():
            print(*("#   " + json.dumps(line) for line in part), sep="\n")
        failed = failed or not wrong
    sys.exit(failed)


main()
