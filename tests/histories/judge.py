#!/usr/bin/env python3
"""Judges what clients saw: judge.py FILE... Each line of a file is a request, a command of an
operator or, at the end, the effects of a key. The end of this text describes them.

The rule: a key is unused, or it has the response of its first request. Its effect is in the table
once, if and only if that response is a success. With own commits, an error can follow the effect.
The key then has it once, and never becomes free again. A key without an effect has no unknown
outcome. A library that marks first runs the handler of a key only once, whatever it does. So there
any failure can leave an unknown outcome. A history is right if one request of each key can have
been the first, so that all responses of the key make sense. Otherwise the smallest part of the
history that cannot be right is printed, and the exit status is 1.

An operator can end an unknown outcome. Each release allows one more effect, and the response of a
resolve is final. A command that was refused changes nothing.

A service that refuses everything would keep these rules. So after a failover, it also has to make
progress: the probes, which are orders with new keys, have to end with a row of successes in time.
And a key that is retried after the last fault has to get a final response.

One transaction
---------------
Many requests share a key, and only one of them may store its response. The history does not always
show which one did, because that response may have been lost. So the checker tries each candidate as
the first request, and asks whether all other responses for the key then make sense:

- After a success or a final error: This is the first response, or a replay with the same status and
  bytes.
- After 422 idempotency_key_reuse: The first request had another body.
- After 409 request_in_progress, or 503 "Nothing was changed": This request wrote no order.
- After 500 from a handler that failed after its write: The key was still unused, and the order was
  rolled back.
- After no response, or another 5xx: Nothing is known. The request may have committed, even after
  the client gave up.

The times have to fit too, so nobody can get a replay before the first request was sent
(linearizability). If no candidate fits, the checker prints the smallest set of responses that
contradict each other.

A handler in steps commits each step separately. So its 409 or 503 does not prove that nothing was
written, and a 422 can come as soon as any request with the first body has been sent.

After the last fault, we retry every key until it has a final response, with "after_faults": true. A
key that was left in progress never gets one, and a key whose row was lost writes a second order.

Own commits
-----------
With own commits, an error can follow a committed write. So these handlers also refuse before their
write, fail after it, and lose the reply to their own COMMIT.

The hardest case is a slow handler whose key a retry takes over. To provoke it, the service runs in
two processes, and takeover_after is one second. In each round of faults, we hold one handler before
its write until a retry in the other process has succeeded.

- After a success, or an error from a handler that had written: The key has one order, and each
  replay has the same status and bytes. No other handler of this key has written.
- After the replay of an error from a handler that had not written: The key has no order.
- After 409 outcome_unknown: The key has one order.
- After 422 idempotency_key_reuse: The key belongs to a request with another body.

Marking first
-------------
AtMostOnce cannot see a handler's statements, so it marks the key as written before the handler
runs. It gets the same handlers, but here the retry of the held handler has to get outcome_unknown.
The rules of own commits hold, with three changes:

- After any response from a handler, even one that had not written: No other handler of this key has
  responded or written.
- After 409 outcome_unknown: The key has at most one order, and one of its requests can have left
  the mark. No handler begins afterwards, unless that request got a 503 and may have freed the key
  later.
- After 422 idempotency_key_reuse: A request with another body had the key. If the reply to its mark
  was lost, it may have freed the key later.

The operator
------------
With own commits and with marking first, an operator (operators.py) calls idempotency_release and
idempotency_resolve during the faults, both on open cases and on any key that the clients are using.
A history goes on until each command has succeeded after a failed handler and beside one that is
still alive, and until a resolve has been tried on a completed key. For half of the open cases, the
operator calls idempotency_release_case or idempotency_resolve_case instead.

- After a successful resolve: Each replay has exactly that response. No later request runs the
  handler or gets outcome_unknown, and each later command is refused.
- After a successful release: One more handler may write, but only after the release was sent.
- After a refusal: The rules above hold as if there had been no command.
- After no reply: The command may have succeeded, at any time after it was sent.

A handler that was alive during a command can have written although its client gets a 409. On a
released key, the checker counts writers and compares replays, but it does not judge
outcome_unknown, or a 422 before the first replay, because the key may have changed hands.

The file
--------
Each line is a JSON object. A request looks like this:

    {"key": "01890a5d-ac96-78ad-a636-bb8e39da2df8", "sent": 384.472, "received": 384.581,
     "body": "{\"sku\": \"A-1\", \"quantity\": 1}", "status": 201,
     "response": "{\"id\": \"27e5b5c2-e5dd-4350-ba46-18f312f1e74a\"}", "replay": false}

sent and received are seconds on one clock, and status is null if no response came. The UUID in a
success is the id of its order. A request can also have "steps": true, "own_commits": true and
"marks_first": true, which tell the checker which rules apply.

A command of the operator has done, which is false after a refusal, and null if no reply came. A
resolve also has the status and the response that it stores. A command that names its case has its
created_at.

    {"key": "01890a5d-ac96-78ad-a636-bb8e39da2df8", "operator": "release", "sent": 385.102,
     "received": 385.107, "done": false}

The file ends with a line for each key, which lists its orders in the database:

    {"key": "01890a5d-ac96-78ad-a636-bb8e39da2df8",
     "effects": ["27e5b5c2-e5dd-4350-ba46-18f312f1e74a"]}

The checker exits with status 1 if it finds a violation. An empty file, or one without these last
lines, proves nothing, so the checker refuses it with status 2.
"""

import argparse
import collections
import json
import math
import re
import sys
from typing import Any, Iterable, Optional

Line = dict[str, Any]
ID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")  # of an order, in a success
UNKNOWN_OUTCOME = {"status": 409, "response": '{"code": "outcome_unknown"}', "replay": False}
RECOVERY_SECONDS = 120
SUCCESSES_IN_A_ROW = 20


def problem_of(request: Line) -> Line:
    return {
        "code": "",
        "detail": "",
        **(json.loads(request["response"]) if request["response"].startswith("{") else {}),
    }


def response_of(line: Line) -> tuple[int, str]:
    return line["status"], line["response"]


def is_replay(request: Line) -> bool:
    return request["status"] is not None and bool(request["replay"])


def meaning(request: Line) -> str:
    """The meaning of a response for its client: final, reused, spent, failed,
    unchanged or unknown.
    """
    if request["status"] is None:
        return "unknown"  # the request may have taken effect, or may do so later
    if request["status"] < 400:
        return "final"
    problem = problem_of(request)
    if problem["code"] == "outcome_unknown" and request.get("own_commits"):
        return "spent"
    if problem["code"] == "idempotency_key_reuse":
        return "reused"
    if problem["code"] == "request_in_progress" or "Nothing was changed" in problem["detail"]:
        return "unknown" if request.get("steps") else "unchanged"  # its earlier steps stay
    if request["status"] < 500:
        return "final"
    return "failed" if problem["code"] == "demo_status" else "unknown"  # the handler ran and failed


def can_be_right(requests: list[Line], effects: Optional[list[str]], first: Optional[Line]) -> bool:
    """Whether all responses of a key make sense if this request was the first to get a
    final one, or if none was.
    """
    seen = {
        name: [request for request in requests if meaning(request) == name]
        for name in ("final", "reused", "failed")
    }
    if first is None:
        return not seen["final"] and not seen["reused"] and not effects
    responses = {(request["status"], request["response"]) for request in seen["final"]}
    if len(responses) > 1 or not all(
        request["replay"] or request is first for request in seen["final"]
    ):
        return False
    if any(request["body"] != first["body"] for request in seen["final"]) or any(
        request["body"] == first["body"] for request in seen["reused"]
    ):
        return False
    if effects is not None:
        for status, response in responses:
            if effects != (ID.findall(response) if status < 400 else []):
                return False
        if len(effects) > 1:
            return False
    # It was stored after it was sent and after each handler that failed had begun, and before
    # anybody knew of it.
    earliest = max(request["sent"] for request in [first, *seen["failed"]])
    # In steps, an earlier request with its body can have bound the key.
    bound = (
        min(request["sent"] for request in requests if request["body"] == first["body"])
        if first.get("steps")
        else earliest
    )
    return all(earliest <= request["received"] for request in seen["final"]) and all(
        bound <= request["received"] for request in seen["reused"]
    )


def follows_a_write(request: Line) -> bool:
    """Whether this response is that of a handler with own commits whose order has committed."""
    return request["status"] is not None and (
        request["status"] < 400 or problem_of(request)["code"] == "demo_status_after_write"
    )


def follows_the_mark(request: Line) -> bool:
    """Whether this response is that of a handler which has had the mark, so that no other handler
    of its key may have it.
    """
    if (
        request.get("marks_first")
        and request["status"] is not None
        and problem_of(request)["code"] == "demo_status"
    ):
        return True
    return follows_a_write(request)


def may_have_met_a_passing_mark(refused: Line, requests: list[Line], settled: list[Line]) -> bool:
    """A library that marks first frees the key and sends 503 if the reply to its mark is lost.

    Until then, that mark refuses other bodies. settled has the responses which show that the key
    is taken for good, so the refused request must not come after one of them.
    """
    if not refused.get("marks_first"):
        return False
    return all(refused["sent"] <= request["received"] for request in settled) and any(
        request["body"] != refused["body"]
        and request["status"] in (None, 503)
        and request["sent"] <= refused["received"]
        for request in requests
    )


def may_have_come_before_a_freeing(spent: Line, requests: list[Line], handled: list[Line]) -> bool:
    """Such a passing mark gives outcome_unknown if it grows older than takeover_after.

    handled has the responses of a handler. Nobody frees the key after them, or after a resolve.
    """
    if not spent.get("marks_first") or spent.get("is_resolved"):
        return False
    return all(spent["sent"] <= request["received"] for request in handled) and any(
        request["body"] == spent["body"]
        and request["status"] == 503
        and request["sent"] <= spent["received"]
        for request in requests
    )


def is_right_with_own_commits(requests: list[Line], effects: Optional[list[str]]) -> bool:
    """An error without the mark proves nothing unless it is replayed, because a retry may have
    taken the key over meanwhile.
    """
    replays = list(filter(is_replay, requests))
    marked = [
        request for request in requests if follows_the_mark(request) and not request["replay"]
    ]
    spent = [
        request
        for request in requests
        if meaning(request) == "spent"
        and not may_have_come_before_a_freeing(request, requests, marked + replays)
    ]
    if (
        len(marked) > 1
        or len({(request["status"], request["response"]) for request in marked + replays}) > 1
    ):
        return False
    if any(request["received"] < first["sent"] for first in marked for request in replays + spent):
        return False
    if (
        spent
        and not marked
        and all(request["status"] is not None and request["status"] < 500 for request in requests)
    ):
        return False  # no request can have left the mark

    has_one_body = len({request["body"] for request in requests}) == 1
    if has_one_body and any(meaning(request) == "reused" for request in requests):
        return False
    bodies = {
        request["body"] for request in marked + replays + spent
    }  # of the request that has the key for good
    if len(bodies) > 1 or any(
        request["body"] in bodies
        and not may_have_met_a_passing_mark(request, requests, marked + replays + spent)
        for request in requests
        if meaning(request) == "reused"
    ):
        return False
    has_effect = any(not request.get("marks_first") for request in spent) or any(
        map(follows_a_write, marked + replays)
    )
    is_refused = not all(map(follows_a_write, marked + replays))
    if effects is None:
        return not (has_effect and is_refused)
    if not effects:
        return not has_effect
    if len(effects) > 1 or is_refused:
        return False
    if any(
        request["status"] < 400 and ID.findall(request["response"]) != effects
        for request in marked + replays
    ):
        return False
    return bool(marked) or any(meaning(request) == "unknown" for request in requests)


def is_right_after_a_lost_write(requests: list[Line], effects: Optional[list[str]]) -> bool:
    """A failover has lost the write of a handler that went on afterwards, so no retry may run it
    again or get a success. The handler's own response proves nothing, because a library sends it
    if it cannot reach the database.
    """
    retries = [request for request in requests if not request.get("write_is_lost")]
    return not effects and all(meaning(request) in ("spent", "unknown") for request in retries)


def stays_stored(requests: list[Line], commands: list[Line]) -> bool:
    """A key gets only one stored response, from a handler or from a resolve. Once somebody knows of
    that response, no handler runs, no outcome is unknown, and each command is refused.
    """
    replays = list(filter(is_replay, requests))
    resolves = [line for line in commands if line["operator"] == "resolve" and line["done"]]
    bodies = {request["body"] for request in replays}
    if len(set(map(response_of, replays + resolves))) > 1 or len(bodies) > 1:
        return False
    known = min((line["received"] for line in replays + resolves), default=math.inf)
    if any(command["done"] and command["sent"] > known for command in commands):
        return False
    return not any(
        meaning(request) in ("final", "failed", "spent")
        or follows_a_write(request)
        or (meaning(request) == "reused" and request["body"] in bodies)
        for request in requests
        if request["sent"] > known and not is_replay(request)
    )


def may_have_been_overruled(request: Line, commands: list[Line]) -> bool:
    """A handler that was alive during a command has written, and yet its client gets a 409."""
    return meaning(request) in ("unchanged", "spent") and any(
        command["sent"] <= request["received"]
        and (command["done"] is None or request["sent"] <= command["received"])
        for command in commands
    )


def is_right_after_releases(
    requests: list[Line], releases: list[Line], effects: Optional[list[str]]
) -> bool:
    """Each release lets one more handler have the key."""
    holders: dict[tuple[int, str], Line] = {}  # the first sight of each handler's response
    for request in sorted(requests, key=lambda request: float(request["received"])):
        if is_replay(request) or follows_the_mark(request):
            holders.setdefault(response_of(request), request)
    if any(
        sum(release["sent"] <= holder["received"] for release in releases) < earlier_holders
        for earlier_holders, holder in enumerate(holders.values())
    ):
        return False
    if effects is None:
        return True
    writers = list(filter(follows_a_write, holders.values()))
    unseen_writers = len(effects) - len(writers)
    return (
        0 <= unseen_writers <= sum(meaning(request) == "unknown" for request in requests)
        and len(holders) + unseen_writers <= 1 + len(releases)
        and all(
            set(ID.findall(writer["response"])) <= set(effects)
            for writer in writers
            if writer["status"] < 400
        )
    )


def is_right_with_an_operator(
    requests: list[Line], commands: list[Line], effects: Optional[list[str]]
) -> bool:
    """A command whose reply was lost may have been carried out, at any time after it was sent."""
    if not stays_stored(requests, commands):
        return False
    # Only a key with a mark has an unknown outcome, and only an early mark comes without an effect.
    needs_effect = not any(request.get("marks_first") for request in requests)
    if needs_effect and effects == [] and any(command["done"] for command in commands):
        return False

    resolves = {response_of(line): line for line in commands if line["operator"] == "resolve"}
    possible = [command for command in commands if command["done"] is not False]
    seen: list[Line] = []  # what the requests say about the handlers
    for request in requests:
        if resolve := resolves.get(response_of(request)):
            is_early = request["received"] < resolve["sent"]
            if resolve["done"] is False or is_early or not request["replay"]:
                return False
            # The operator's response shows no more than that the outcome had been unknown.
            seen.append({**request, **UNKNOWN_OUTCOME, "is_resolved": True})
        elif may_have_been_overruled(request, possible):
            seen.append({**request, "status": None})
        else:
            seen.append(request)
    if releases := [command for command in possible if command["operator"] == "release"]:
        return is_right_after_releases(seen, releases, effects)
    return is_right_with_own_commits(seen, effects)


def is_right(lines: list[Line], effects: Optional[list[str]]) -> bool:
    """Whether there is an order in which all responses of a key make sense."""
    requests = [line for line in lines if "operator" not in line]
    if commands := [line for line in lines if "operator" in line]:
        return is_right_with_an_operator(requests, commands, effects)
    if any(request.get("write_is_lost") for request in requests):
        return is_right_after_a_lost_write(requests, effects)
    if any(request.get("own_commits") for request in requests):
        return is_right_with_own_commits(requests, effects)
    firsts = [
        request for request in requests if meaning(request) == "final" and not request["replay"]
    ]
    # If a service loses the response to its COMMIT, it asks again, and its client gets a replay.
    candidates = firsts or [
        request for request in requests if meaning(request) in ("final", "unknown")
    ]
    return any(can_be_right(requests, effects, first) for first in candidates) or can_be_right(
        requests, effects, None
    )


def reply_in(line: Line) -> str:
    """The member that is null if no reply has arrived."""
    return "done" if "operator" in line else "status"


def smallest_part(key: str, requests: list[Line], effects: Optional[list[str]]) -> list[Line]:
    """The responses that cannot be right together.

    The history would be right if one of them had not arrived.
    """
    if effects is not None and not is_right(requests, None):
        effects = None
    for request in list(requests):
        lost = {**request, reply_in(request): None}
        unseen = [lost if other is request else other for other in requests]
        if not is_right(unseen, effects):
            requests = unseen
    part = [request for request in requests if request[reply_in(request)] is not None]
    return part + ([{"key": key, "effects": effects}] if effects is not None else [])


def without_progress(lines: list[Line]) -> dict[str, list[Line]]:
    """The last probe of each service that has not recovered from a failover, under its key."""
    probes: dict[float, list[Line]] = collections.defaultdict(list)
    for line in lines:
        if "probes_since" in line:
            probes[line["probes_since"]].append(line)
    return {
        sent[-1]["key"]: sent[-1:]
        for began, sent in probes.items()
        if [line["status"] for line in sent[-SUCCESSES_IN_A_ROW:]] != [201] * SUCCESSES_IN_A_ROW
        or sent[-1]["received"] > began + RECOVERY_SECONDS
    }


def without_outcome(requests: dict[str, list[Line]]) -> dict[str, list[Line]]:
    """The last retry of each key that gets no final response although the faults have ended."""
    stuck = {}
    for key, lines in requests.items():
        retries = [line for line in lines if line.get("after_faults")]
        if retries and "final" not in map(meaning, retries):
            stuck[key] = retries[-1:]
    return stuck


def judge(lines: Iterable[Line]) -> dict[str, list[Line]]:
    """The keys whose history cannot be right, each with the smallest part of it."""
    requests: dict[str, list[Line]] = collections.defaultdict(list)
    effects: dict[str, list[str]] = {}
    for line in lines:
        if "effects" in line:
            effects[line["key"]] = line["effects"]
        else:
            requests[line["key"]].append(line)
    if not requests or requests.keys() - effects.keys():
        raise ValueError(
            "it has no line with the effects of some keys" if requests else "it has no request"
        )
    return without_outcome(requests) | {
        key: smallest_part(key, requests[key], effects[key])
        for key in effects
        if not is_right(requests[key], effects[key])
    }


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("files", nargs="+", metavar="FILE")
    failed = False
    for name in parser.parse_args().files:
        try:
            with open(name, encoding="utf-8-sig") as file:
                lines = [json.loads(line) for line in file if line.strip()]
            wrong = without_progress(lines) | judge(lines)
        except (OSError, ValueError, KeyError, TypeError) as error:
            parser.error(f"{name} is not a whole history: {error!r}")
        print(f"{'not ok' if wrong else 'ok'} {name}: {len(wrong)} keys cannot be right")
        for part in wrong.values():
            print(*map(json.dumps, part), "", sep="\n")
        failed = failed or bool(wrong)
    sys.exit(failed)


if __name__ == "__main__":
    main()
