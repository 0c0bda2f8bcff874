#!/usr/bin/env python3
"""Plants faults into a history that is right, one at a time, and shows that the judge finds each
one: planted.py FILE

A checker that accepts everything would pass too. So this program plants faults into a recorded
history of each mode, such as a second order or a lost one, and the checker has to find them all.
Five of them are faults of idempotency_resolve, such as overwriting a completed key.

With WAYS=all, run.sh also records three setups that are broken on purpose, and expects the checker
to refuse them. own_broken (Express) and at_most_once_broken have a database whose idempotency_mark
does nothing, and own_broken_resolve has one whose idempotency_resolve overwrites completed keys.
"""

import copy
import json
import sys
import uuid
from typing import Callable, Optional

from judge import ID, UNKNOWN_OUTCOME, Line, follows_a_write, is_replay, judge, meaning

History = list[Line]  # of one key, with its effects at the end


def finals(history: History) -> History:
    return [line for line in history[:-1] if meaning(line) == "final"]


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


def key_that_stays_in_progress(history: History) -> None:
    for line in history:
        if line.get("after_faults"):
            line.update(status=409, response='{"code": "request_in_progress"}', replay=False)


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
    history[:-1] = [{**history[0], **UNKNOWN_OUTCOME}]
    lost_effect(history)


def commands(history: History, name: str, *done: Optional[bool]) -> History:
    return [line for line in history if line.get("operator") == name and line["done"] in done]


def replays_after(command: Line, history: History) -> History:
    return [line for line in history if line.get("replay") and line["sent"] > command["received"]]


def resolve_that_stores_although_it_refuses(history: History) -> None:
    resolve = commands(history, "resolve", False)[0]
    for replay in replays_after(resolve, history):
        replay.update(status=resolve["status"], response=resolve["response"])


def resolve_that_overwrites_a_completed_key(history: History) -> None:
    resolve_that_stores_although_it_refuses(history)
    commands(history, "resolve", False)[0]["done"] = True


def resolve_that_stores_another_response(history: History) -> None:
    commands(history, "resolve", True)[0]["response"] = "{}"


def resolve_that_stores_nothing(history: History) -> None:
    for replay in filter(lambda line: line.get("replay"), history):
        replay.update(UNKNOWN_OUTCOME)


def resolve_that_frees_the_key(history: History) -> None:
    replay = replays_after(commands(history, "resolve", True)[0], history)[0]
    replay.update(status=409, response='{"code": "demo_status"}', replay=False)


def second_effect_after_a_resolve(history: History) -> None:
    second_effect(history)


def second_effect_after_a_refused_release(history: History) -> None:
    commands(history, "release", True)[0]["done"] = False


def second_effect_before_its_release(history: History) -> None:
    late = max(line["received"] for line in history[:-1]) + 1
    commands(history, "release", True)[0].update(sent=late, received=late + 1)


def third_effect_after_one_release(history: History) -> None:
    second_effect(history)


def is_left_alone(history: History) -> bool:
    return all(line["done"] is False for line in history if "operator" in line)


def has_refused_a_resolve(history: History) -> bool:
    """The key has replays of its handler's response before that resolve, and after it."""
    return is_left_alone(history) and any(
        replays_after(resolve, history)
        and any(line.get("replay") and line["received"] < resolve["sent"] for line in history)
        for resolve in commands(history, "resolve", False)[:1]
    )


def is_resolved(history: History) -> bool:
    return (
        any(replays_after(resolve, history) for resolve in commands(history, "resolve", True))
        and not commands(history, "release", True, None)
        and len(history[-1]["effects"]) == 1
    )


def has_run_twice(history: History) -> bool:
    """The key was released once, and both of its handlers have responded."""
    responses = {line["response"] for line in history if "body" in line and follows_a_write(line)}
    return (
        len(commands(history, "release", True)) == 1
        and not commands(history, "release", None)
        and not commands(history, "resolve", True, None)
        and len(responses) == 2
    )


# Each fault comes with the kind of key that it needs.
FAULTS_OF_AN_OPERATOR: list[tuple[Callable[[History], None], Callable[[History], bool]]] = [
    (resolve_that_overwrites_a_completed_key, has_refused_a_resolve),
    (resolve_that_stores_although_it_refuses, has_refused_a_resolve),
    (resolve_that_stores_another_response, is_resolved),
    (resolve_that_stores_nothing, is_resolved),
    (resolve_that_frees_the_key, is_resolved),
    (second_effect_after_a_resolve, is_resolved),
    (second_effect_after_a_refused_release, has_run_twice),
    (second_effect_before_its_release, has_run_twice),
    (third_effect_after_one_release, has_run_twice),
]
# Each with whether the key needs a success.
FAULTS_OF_ANY_MODE: list[tuple[Callable[[History], None], bool]] = [
    (second_effect, True),
    (lost_effect, True),
    (effect_of_a_refusal, False),
    (replay_of_another_response, True),
    (replay_with_another_status, True),
    (second_first_response, True),
    (success_for_another_body, True),
    (refusal_of_the_same_body, True),
    (replay_before_the_first_request, True),
]
FAULTS_OF_ONE_TRANSACTION = [
    *FAULTS_OF_ANY_MODE,
    (handler_that_ran_again, True),
    (key_that_stays_in_progress, True),
]
FAULTS_OF_OWN_COMMITS = [
    *FAULTS_OF_ANY_MODE,
    (write_that_ran_again, True),
    (unknown_outcome_without_a_write, True),
]
FAULTS_OF_MARKING_FIRST = [*FAULTS_OF_OWN_COMMITS, (handler_that_ran_again, True)]


def fitting(histories: list[History], needs_success: bool) -> Optional[History]:
    """A key with a first response, a replay of it, and an effect if it needs one."""
    for whole in filter(is_left_alone, histories):
        history = [line for line in whole if "operator" not in line]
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
    faults, mode = FAULTS_OF_ONE_TRANSACTION, ""
    if any("marks_first" in line for line in lines):
        faults, mode = FAULTS_OF_MARKING_FIRST, " with an early mark"
    elif any("own_commits" in line for line in lines):
        faults, mode = FAULTS_OF_OWN_COMMITS, " with own commits"
    histories = list(by_key.values())
    plans = [(plant, fitting(histories, needs_success)) for plant, needs_success in faults]
    if mode:  # such a history has to have an operator
        for plant, fits in FAULTS_OF_AN_OPERATOR:
            plans.append((plant, next((history for history in histories if fits(history)), None)))
    for plant, original in plans:
        history = copy.deepcopy(original)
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
