"""A client that has timed out retries when its first attempt is older than the wait limit.

That retry has to wait for the attempt, and get its replay.
"""

import json
import time
import uuid
from collections.abc import Callable

from client import Call
from rules import rule
from rules.own_commits import OWN, claim_in_another_process, make_attempt_older
from script import GATE, RANDOM, script, write
from trial import Failure, Trial, expect, expect_fresh, expect_problem, expect_replay, new_key

# On a slow machine, a wait can be over before we have seen it, so the rules try again.
TRIES = 3
LONGEST_WAIT_LIMIT = 10


def wait_timeout(t: Trial) -> float:
    query = "SELECT extract(epoch FROM idempotency_setting('wait_timeout')::interval)"
    return float(t.value(query))


def start_retry(t: Trial) -> Call:
    return t.start(script(write("retry")), OWN, process=0)


def is_still_waiting(t: Trial, retry: Call, sent_at: float, shows_wait: Callable[[], bool]) -> bool:
    """Raises Failure if the retry got its response well before the wait limit."""
    t.wait_until(lambda: retry.has_response() or shows_wait(), "a retry that waits")
    if not retry.has_response():
        return True
    if time.monotonic() - sent_at < 0.8 * wait_timeout(t):
        raise Failure(f"the retry did not wait, and got {retry.response()}")
    return False


def retry_in_the_same_process(t: Trial) -> bool:
    """Returns whether the retry got the replay without being sent again."""
    t.key = new_key()
    with t.closed_gate():
        call = t.start(script(GATE, write(), RANDOM), OWN, process=0)
        t.wait_at_gate()
        make_attempt_older(t, f"{LONGEST_WAIT_LIMIT} seconds")
        opens, sent_at = t.opens(), time.monotonic()
        retry = start_retry(t)
        # A retry that waits in a queue never opens. A later request gives it time to get there.
        later = t.start(script(), OWN, key=new_key(), user=str(uuid.uuid4()))
        waits = is_still_waiting(
            t, retry, sent_at, lambda: later.has_response() and t.opens() != opens + 1
        )
    expect_fresh(later.response())
    first = call.response()
    expect_fresh(first)
    response = retry.response()
    expect_replay(start_retry(t).final_response() if response.is_in_progress else response, first)
    expect(t.take_effects(), ["order"], "committed effects")
    return waits and response.is_replay


def retry_in_another_process(t: Trial, wait_limit: float) -> bool:
    """Returns whether the retry got the replay without being sent again."""
    t.key = new_key()
    claim = claim_in_another_process(t)
    # Real time has to pass. A library may take a backdated attempt for dead, because it seems to
    # have begun before the process, or before an earlier wait that was in vain.
    time.sleep(wait_limit)
    opens, sent_at = t.opens(), time.monotonic()
    retry = start_retry(t)
    waits = is_still_waiting(t, retry, sent_at, lambda: t.opens() > opens + 1)
    facts = json.dumps({"status": 201, "headers": {"Content-Type": "application/json"}})
    t.rival.execute("SELECT idempotency_close(%s, %s, '[7]')", [claim, facts])
    t.rival.commit()
    response = retry.response()
    replay = start_retry(t).final_response() if response.is_in_progress else response
    expect((replay.status, replay.is_replay, replay.body), (201, True, b"[7]"), "replay")
    t.expect_effects()
    return waits and response.is_replay


def measure_wait_limit(t: Trial) -> float:
    """The sessions of the service can have a lock_timeout, which replaces the setting."""
    began = time.monotonic()
    claim_in_another_process(t)
    expect_problem(start_retry(t).response(), 409, "request_in_progress")
    return min(max(time.monotonic() - began, wait_timeout(t)), LONGEST_WAIT_LIMIT)


@rule("own_commits", "slow_attempts")
def own_retry_waits_for_a_slow_attempt_in_its_process(t: Trial) -> None:
    """All tries run, because a retry that is merely late looks like one that waits in a queue."""
    with t.counting_opens():
        replays = sum(retry_in_the_same_process(t) for _ in range(TRIES))
    if replays == 0:
        t.remark = "each retry waited until its limit"


@rule("own_commits", "slow_attempts")
def own_retry_waits_for_a_slow_attempt_in_another_process(t: Trial) -> None:
    wait_limit = measure_wait_limit(t)
    with t.counting_opens():
        if not any(retry_in_another_process(t, wait_limit) for _ in range(TRIES)):
            t.remark = "each retry waited until its limit"
