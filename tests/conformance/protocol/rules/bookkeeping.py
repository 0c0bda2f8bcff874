"""Own commits with the setting bookkeeping_tables. The server decides, and the library follows."""

from rules import rule
from rules.own_commits import OWN, expect_failure, expect_outcome_unknown, expect_retry_runs
from script import THROW, commit, script, sql, write
from trial import Trial, expect

# The setting lasts only for the transaction of this statement, so other rules run without it.
AUDIT = sql("""INSERT INTO conformance.audit
       SELECT set_config('idempotency.bookkeeping_tables', 'conformance.audit', true)""")


def count_audit_rows(t: Trial) -> int:
    return int(t.value("SELECT count(*) FROM conformance.audit"))


@rule("own_commits", "bookkeeping", "watching")
def own_bookkeeping_statement_lets_the_retry_run(t: Trial) -> None:
    earlier = count_audit_rows(t)
    expect_failure(t.post(script(AUDIT, THROW), OWN))
    expect(count_audit_rows(t), earlier + 1, "audit rows")
    expect_retry_runs(t)


@rule("own_commits", "bookkeeping", "transactions", "watching")
def own_bookkeeping_transaction_lets_the_retry_run(t: Trial) -> None:
    earlier = count_audit_rows(t)
    expect_failure(t.post(script(commit(AUDIT), THROW), OWN))
    expect(count_audit_rows(t), earlier + 1, "audit rows")
    expect_retry_runs(t)


@rule("own_commits", "bookkeeping", "transactions")
def own_write_after_bookkeeping_marks(t: Trial) -> None:
    expect_failure(t.post(script(AUDIT, commit(AUDIT), write(), THROW), OWN))
    expect_outcome_unknown(t, "order")


@rule("own_commits", "bookkeeping", "transactions")
def own_write_beside_bookkeeping_marks(t: Trial) -> None:
    expect_failure(t.post(script(commit(write(), AUDIT), THROW), OWN))
    expect_outcome_unknown(t, "order")
