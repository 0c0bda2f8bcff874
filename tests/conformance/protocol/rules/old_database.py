"""A library refuses a database that is too old for it.

check.py runs these rules before all others, because a library stops checking once the database has
passed. The later rules then show that the same process serves as soon as the database is updated.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from rules import rule_for_both
from script import ORDER
from trial import Trial, expect

OLD_VERSION = "2.0"


@contextmanager
def old_database(t: Trial) -> Iterator[None]:
    definition = t.value("SELECT pg_get_functiondef('idempotency_version'::regproc)")
    t.execute(f"""CREATE OR REPLACE FUNCTION idempotency_version() RETURNS text
            LANGUAGE sql STABLE AS $$SELECT '{OLD_VERSION}'$$""")
    # That version lacks this function, so a call before the check would hide the remedy.
    t.execute("ALTER FUNCTION idempotency_jsonb RENAME TO idempotency_hidden")
    try:
        yield
    finally:
        t.execute("ALTER FUNCTION idempotency_hidden RENAME TO idempotency_jsonb")
        t.execute(definition)


@rule_for_both("log", "version_check")
def old_database_is_refused(t: Trial, route: str) -> None:
    earlier_lines = len(t.log_lines())
    with old_database(t):
        expect(t.post(ORDER, route).status, 500, "status")
    t.expect_attempts(0)
    t.expect_nothing_committed()

    def log_has_the_remedy() -> bool:
        text = "\n".join(t.log_lines()[earlier_lines:]).lower()
        return all(words in text for words in (OLD_VERSION, "update", "pg_idempotency setup"))

    t.wait_until(log_has_the_remedy, "a line with the version, and the command that updates it")
