"""A request deletes its own user, and the foreign key deletes the running key with that row."""

from rules import rule
from rules.mark import MARK, ignore
from rules.own_commits import OWN, expect_failure
from script import Action, commit, script, sql, write
from trial import Trial, expect, expect_fresh


def delete_user(t: Trial) -> Action:
    return sql(f"SELECT conformance.delete_user('{t.user}')")


def expect_user(t: Trial, exists: bool) -> None:
    query = "SELECT EXISTS (SELECT FROM principals WHERE id = %s)"
    expect(t.value(query, t.user), exists, "the user exists")


@rule("create_principal")
def user_can_delete_the_own_account(t: Trial) -> None:
    handler = script(write(), delete_user(t))
    expect_fresh(t.post(handler, "/known"))
    expect_fresh(t.post(handler, "/known"), 401)
    expect_user(t, exists=False)
    t.expect_effects("order")


@rule()
def account_stays_if_a_retry_would_add_it_again(t: Trial) -> None:
    expect_fresh(t.post(script(write(), delete_user(t))), 500)
    expect_user(t, exists=True)
    t.expect_nothing_committed()


@rule("own_commits")
def own_user_can_delete_the_own_account_after_a_mark(t: Trial) -> None:
    expect_fresh(t.post(script(MARK, delete_user(t)), OWN))
    expect_user(t, exists=False)


@rule("own_commits", "transactions", "watching")
def own_account_stays_if_its_deletion_is_the_first_write(t: Trial) -> None:
    """A second try of the mark on another connection must not wait for the handler's own lock."""
    for deletion in (delete_user(t), commit(delete_user(t))):
        expect_failure(t.post(script(deletion), OWN))
        expect_user(t, exists=True)


@rule("own_commits", "watching")
def own_success_is_not_sent_after_a_refused_deletion(t: Trial) -> None:
    expect_fresh(t.post(script(ignore(delete_user(t))), OWN), 409)
    expect_user(t, exists=True)
