"""Starts the library that MONITORING names, as its manual does. Nothing leaves the process."""

from __future__ import annotations

import importlib
import os
from typing import Any

MONITORING = os.environ.get("MONITORING")
COMMENT_OPTIONS = {
    "Django": "is_sql_commentor_enabled",
    **dict.fromkeys(("Flask", "Psycopg", "Psycopg2", "SQLAlchemy"), "enable_commenter"),
}


def start(*libraries: str) -> None:
    """Call this first, with the names that OpenTelemetry has for the framework and its drivers."""
    if MONITORING == "sentry":
        _start_sentry()
    elif MONITORING == "opentelemetry":
        _start_opentelemetry(libraries)


def _start_sentry() -> None:
    sentry_sdk: Any = importlib.import_module("sentry_sdk")

    class Nowhere(sentry_sdk.Transport):
        def capture_envelope(self, envelope: object) -> None:
            pass

    sentry_sdk.init(dsn="http://key@127.0.0.1/1", transport=Nowhere, traces_sample_rate=1.0)


def _start_opentelemetry(libraries: tuple[str, ...]) -> None:
    provider = importlib.import_module("opentelemetry.sdk.trace").TracerProvider()  # no exporter
    importlib.import_module("opentelemetry.trace").set_tracer_provider(provider)
    for name in libraries:
        module = importlib.import_module(f"opentelemetry.instrumentation.{name.lower()}")
        has_comments = os.environ.get("SQL_COMMENTS") and name in COMMENT_OPTIONS
        options = {COMMENT_OPTIONS[name]: True} if has_comments else {}
        # The check would leave a library alone that is newer than its instrumentation.
        getattr(module, f"{name}Instrumentor")().instrument(skip_dep_check=True, **options)
