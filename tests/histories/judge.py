#!/usr/bin/env python3
"""Judges what clients saw: judge.py FILE... Each line of a file is a request or, at the end, the effects of a key. docs/histories.md describes them.

The rule: a key is unused, or it has the response of its first request. Its effect is in the table once, if and only if that response is a success.
A history is right if one request of each key can have been the first, so that all responses of the key make sense. Otherwise the smallest part of the
history that cannot be right is printed, and the exit status is 1."""
import argparse
import collections
import json
import re
import sys
from typing import Any, Iterable, Optional

Line = dict[str, Any]
ID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")  # of an order, in a success


def meaning(request: Line) -> str:
    """The meaning of a response for its client: final, reused, failed, unchanged or unknown."""
    if request["status"] is None:
        return "unknown"  # the request may have taken effect, or may do so later
    if request["status"] < 400:
        return "final"
    problem = {"code": "", "detail": "", **(json.loads(request["response"]) if request["response"].startswith("{") else {})}
    if problem["code"] == "idempotency_key_reuse":
        return "reused"
    if problem["code"] == "request_in_progress" or "Nothing was changed" in problem["detail"]:
        return "unknown" if request.get("steps") else "unchanged"  # its earlier steps stay
    if request["status"] < 500:
        return "final"
    return "failed" if problem["code"] == "demo_status" else "unknown"  # the handler ran and failed


def can_be_right(requests: list[Line], effects: Optional[list[str]], first: Optional[Line]) -> bool:
    """Whether all responses of a key make sense if this request was the first to get a final one, or if none was."""
    seen = {name: [request for request in requests if meaning(request) == name] for name in ("final", "reused", "failed")}
    if first is None:
        return not seen["final"] and not seen["reused"] and not effects
    responses = {(request["status"], request["response"]) for request in seen["final"]}
    if len(responses) > 1 or not all(request["replay"] or request is first for request in seen["final"]):
        return False
    if any(request["body"] != first["body"] for request in seen["final"]) or any(request["body"] == first["body"] for request in seen["reused"]):
        return False
    if effects is not None:
        for status, response in responses:
            if effects != (ID.findall(response) if status < 400 else []):
                return False
        if len(effects) > 1:
            return False
    # It was stored after it was sent and after each handler that failed had begun, and before anybody knew of it.
    earliest = max(request["sent"] for request in [first, *seen["failed"]])
    # In steps, an earlier request with its body can have bound the key.
    bound = min(request["sent"] for request in requests if request["body"] == first["body"]) if first.get("steps") else earliest
    return all(earliest <= request["received"] for request in seen["final"]) and all(bound <= request["received"] for request in seen["reused"])


def is_right(requests: list[Line], effects: Optional[list[str]]) -> bool:
    """Whether there is an order in which all responses of a key make sense."""
    firsts = [request for request in requests if meaning(request) == "final" and not request["replay"]]
    # If a service loses the response to its COMMIT, it asks again, and its client gets a replay.
    candidates = firsts or [request for request in requests if meaning(request) in ("final", "unknown")]
    return any(can_be_right(requests, effects, first) for first in candidates) or can_be_right(requests, effects, None)


def smallest_part(key: str, requests: list[Line], effects: Optional[list[str]]) -> list[Line]:
    """The responses that cannot be right together. The history would be right if one of them had not arrived."""
    if effects is not None and not is_right(requests, None):
        effects = None
    for request in list(requests):
        unseen = [{**other, "status": None} if other is request else other for other in requests]
        if not is_right(unseen, effects):
            requests = unseen
    part = [request for request in requests if request["status"] is not None]
    return part + ([{"key": key, "effects": effects}] if effects is not None else [])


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
        raise ValueError("it has no line with the effects of some keys" if requests else "it has no request")
    return {key: smallest_part(key, requests[key], effects[key]) for key in effects if not is_right(requests[key], effects[key])}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("files", nargs="+", metavar="FILE")
    failed = False
    for name in parser.parse_args().files:
        try:
            with open(name, encoding="utf-8-sig") as file:
                wrong = judge(json.loads(line) for line in file if line.strip())
        except (OSError, ValueError, KeyError, TypeError) as error:
            parser.error(f"{name} is not a whole history: {error!r}")
        print(f"{'not ok' if wrong else 'ok'} {name}: {len(wrong)} keys cannot be right")
        for part in wrong.values():
            print(*map(json.dumps, part), "", sep="\n")
        failed = failed or bool(wrong)
    sys.exit(failed)


if __name__ == "__main__":
    main()
