"""The log of the package. Text from a client can neither forge a log line nor fill the memory."""

import dataclasses
import functools
import json
import logging
import threading
from typing import override

import pg_idempotency
from pg_idempotency._base.failure import Doomed, reason_of

WARNINGS_MAX = 1000
PAGES_MAX = 50  # for one warning on a catch-all route, whose paths a client can invent
QUOTED_MAX = 200  # characters


class _EnabledLogger(logging.LoggerAdapter[logging.Logger]):
    """Enables its logger before each line, so that only a level or a filter silences it.

    The stock env.py of Alembic calls fileConfig(), which disables each logger that it does not
    list. An application that migrates at its start would never hear of an unprotected write.
    """

    @override
    def isEnabledFor(self, level: int) -> bool:
        self.logger.disabled = False
        return super().isEnabledFor(level)


logger = _EnabledLogger(logging.getLogger("pg_idempotency"))
# By route and text, the oldest warning first: the pages for which it was logged.
_warned: dict[tuple[str, str], set[str | None]] = {}
_lock = threading.Lock()


def printable(value: object) -> str:
    """Returns the text of a value, with escapes for line breaks and other control characters."""
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in str(value))


def quoted(text: str) -> str:
    """Puts an id or a name from a request into quotes that it cannot close, and cuts it short."""
    start = text if len(text) <= QUOTED_MAX else f"{text[:QUOTED_MAX]}..."
    return json.dumps(start, ensure_ascii=False)


def log_error(action: str, text: str, correlation_id: str, error: BaseException | None) -> None:
    """Logs why a request or one of its hooks failed, with the traceback of the error."""
    arguments = [printable(value) for value in (action, text, correlation_id)]
    logger.error("%s: %s (Correlation-Id %s)", *arguments, exc_info=error)


def warn_once(action: str, text: str, page: str | None = None, **values: str) -> None:
    """Logs a warning once per route, or once per page of a catch-all route.

    The client chooses the method, so old warnings make room. The values fill the braces in the
    text, and other values do not make it another warning.
    """
    with _lock:
        if _has_warned(action, text, page):
            return
        _warned.setdefault((action, text), set()).add(page)
        if len(_warned) > WARNINGS_MAX:
            del _warned[next(iter(_warned))]
    line = text.format(**values) if values else text
    logger.warning("%s %s", printable(_with_page(action, page)), printable(line))


def _has_warned(action: str, text: str, page: str | None) -> bool:
    pages = _warned.get((action, text), ())
    return page in pages or len(pages) >= PAGES_MAX


def _with_page(name: str, page: str | None) -> str:
    return name if page is None else f"{name} (path {page})"


@dataclasses.dataclass
class Failures:
    """A request shares them with its steps, so that it has one event of the kind failed."""

    is_reported: bool = False
    given_to_handler: Exception | None = None  # an error of ours, which the handler may catch


class RequestLog:
    """The log lines and the events of one request, or of one of its steps."""

    def __init__(self, action: str, correlation_id: str, name: object = None) -> None:
        """Lines have str(name), which a rule can use. Events have the action, as the keys do."""
        self.action = action
        self.correlation_id = correlation_id
        self.has_warnings = True
        self._name = name or action
        self._failures = Failures()

    @functools.cached_property
    def name(self) -> str:
        return str(self._name)

    @functools.cached_property
    def page(self) -> str | None:
        """The path of the request, if the name of its route says nothing about that path."""
        return getattr(self._name, "page", None)

    def for_step(self, step: str) -> RequestLog:
        log = RequestLog(f"{self.action} {step}", self.correlation_id, f"{self.name} {step}")
        log.page, log.has_warnings, log._failures = self.page, self.has_warnings, self._failures
        return log

    def warn(self, text: str, **values: str) -> None:
        if self.has_warnings:
            warn_once(self.name, text, self.page, **values)

    def has_warned(self, text: str) -> bool:
        """Whether any request on this route, or for this page, has logged that warning."""
        return _has_warned(self.name, text, self.page)

    def warn_each_time(self, text: str) -> None:
        logger.warning("%s %s", printable(_with_page(self.name, self.page)), printable(text))

    def error(self, text: str, error: BaseException | None = None) -> None:
        log_error(_with_page(self.name, self.page), text, self.correlation_id, error)

    def doom(self, reason: str) -> Doomed:
        """Logs why the request cannot go on, and returns the exception to raise."""
        doom = Doomed(reason)
        self.report_doom(doom)
        return doom

    def report_doom(self, doom: Doomed) -> None:
        self.error(str(doom))
        self.report_error(doom)

    def report_error(self, error: Exception) -> None:
        """For an exception of ours, which the framework logs and turns into a 500."""
        self.report_first_failure(500, reason_of(error))

    def note_error_for_handler(self, error: Exception) -> None:
        """The handler gets an exception of ours. It is a failure only if the handler fails too."""
        self._failures.given_to_handler = error

    def note_failure_of_handler(self, status: int) -> None:
        if self._failures.given_to_handler is not None:
            self.report_first_failure(status, reason_of(self._failures.given_to_handler))

    def report_first_failure(self, status: int, detail: str) -> None:
        if not self._failures.is_reported:
            self.report_failure(status, detail)

    def report_failure(self, status: int, detail: str) -> None:
        self._failures.is_reported = True
        self.report("failed", status, detail)

    def report(self, kind: str, status: int | None = None, detail: str | None = None) -> None:
        for observe in pg_idempotency.observers:
            try:
                observe(pg_idempotency.Event(kind, self.action, status, detail))
            except Exception as error:  # metrics must not change a response
                self.error("an observer failed", error)
