"""Reports a request that an operator has to check: its outcome is unknown, or its key is lost."""

import json

from pg_idempotency._base.log import RequestLog, quoted
from pg_idempotency._store.store import Facts, Members, Reply

CODE = "outcome_unknown"
LOST_KEY = "lost_key"
LINES = {
    CODE: (
        "the request failed after it may have written, so it has an unknown outcome. Retries are "
        "refused until you release or resolve it"
    ),
    LOST_KEY: (
        "the request may have written, but has lost its key to an early release or resolve, or in "
        "a failover. Check its rows"
    ),
}


def failure_of(told: Facts, reply: Reply) -> str | None:
    """Returns the detail of the event "failed" for a call of idempotency_close, if it needs one."""
    if is_unknown(told, reply):
        return CODE
    return LOST_KEY if told.members.get("marked") and reply.next == "watch" else None


def is_failure(status: int) -> bool:
    """The same as in sql/requests/end_attempt.sql."""
    return status >= 500 or status == 408


def is_unknown(told: Facts, reply: Reply) -> bool:
    members = told.members
    if reply.problem_code == CODE:
        return True
    if not is_failure(members["status"]) or members.get("temporary"):
        return False
    return reply.next == "send" or bool(members.get("marked") and not members.get("single_commit"))


def report(log: RequestLog, request: Members, claim: str, status: int, detail: str = CODE) -> None:
    ids = json.loads(claim)
    log.report_failure(status, detail)
    names = f"principal_id {ids['principal_id']}, key {ids['key']}, {_owner_of(request)}"
    log.error(f"{LINES[detail]}: {names}")


def _owner_of(request: Members) -> str:
    """The id of a guest is a credential, so not even its hash goes into the log."""
    user = "a guest" if request.get("guest") else f"user {quoted(request['user'])}"
    return f"{user}, tenant {quoted(request['tenant'])}" if "tenant" in request else user
