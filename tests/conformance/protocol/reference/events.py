"""The events of the reference library. They go straight into the log, as check.py needs them."""
import json
import logging

from messages import Response


def report(kind: str, status: int, detail: str = "") -> None:
    logging.warning("conformance event: %s %d %s", kind, status, detail)


def code_of(response: Response) -> str:
    is_problem = "problem+json" in response.headers.get("Content-Type", "")
    return str(json.loads(response.body)["code"]) if is_problem else ""


def report_refusal(response: Response) -> Response:
    """Reports a response that comes in place of the handler's, and returns it."""
    if "Idempotent-Replay" in response.headers:
        report("replayed", response.status)
    else:
        report("refused", response.status, code_of(response))
    return response
