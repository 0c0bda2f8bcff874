"""What a library tells the operator. Each line comes once per route, and names the route.

check.py runs these rules first, so that no other one has used up a line that must not come yet.

The rules test only some of the lines that a library has to log, all of which follow. Name each
route by the pattern that a route rule would have, and match such patterns with and without the
application's path prefix (tests/vectors/routes.json). Log every occurrence of these:

- When a slow handler loses its connection, point to idempotency.idle_timeout,
  idle_in_transaction_session_timeout, transaction_timeout and the pooler's limits, or suggest
  atomic: false.
- When an outcome becomes unknown, log an error containing unknown outcome, the claim's principal_id
  and key, the user id, tenant and correlation id. Never log a guest's id or its hash, because the
  id is a credential.
- When you report the event lost_key (see events.py), log an error containing lost its key and the
  same ids. An operator released or resolved the key too early, or a failover lost it, so someone
  must check the request's rows.
- When a client gets the reason other_secret, log an error with the label of the missing secret and
  the name of your setting, or say that the stored response cannot be opened. Once per label is
  enough.
- When PostgreSQL misses a deadline, log that it "did not reply". Log other lost connections too,
  and each one that was "read-only".
- When you doom a request, name its route, and suggest atomic: false.
- When the database is too old, log the command that updates it.
- When our functions fail with 42501, or the role cannot use their schema, suggest a call of
  idempotency_grant, with that role and the schema of our functions.

Warn once per route, and name the option that helps, when:

- Open returns 400 invalid_format, and the format is not text.
- In one-transaction mode, an error response rolls back a handler's commit.
- A non-secret response is stored without a cookie that the handler set. Never log its value.
- A client gets outcome_unknown without a reason. List the fixes: bookkeeping_tables, atomic: true,
  or that status in temporary_statuses.
- In own-commits mode, close stores an error response after a transient database error.
- A success other than a redisplayed form has no hook and no mark (or, in one transaction, no
  statement), because its effects are then unprotected.
- A required key comes without a user.
- A keyed request gains a user only during its handler. Never claim that late.
- A successful keyed write bypassed your library, or you saw only part of its body.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager

from rules import rule, rule_for_both
from rules.guests import hash_of, new_guest
from rules.listed import NAMED, setting
from rules.own_commits import OWN, expect_failure, expect_outcome_unknown
from script import ALWAYS, ORDER, RANDOM, THROW, action, failure, hook, in_attempts, script, write
from trial import Failure, Trial, expect, expect_fresh, expect_replay, new_key


def lines_with(t: Trial, route: str, words: str) -> list[str]:
    """A package names a route by its pattern, and other libraries by its action."""
    name = re.compile(rf"(POST /|conformance\.){route[1:]}(?![\w/])")
    return [line for line in t.log_lines() if words in line and name.search(line)]


def let_the_log_settle(t: Trial, route: str) -> None:
    """A library can log after its response, so this waits for a later request."""
    expect_fresh(t.post(ORDER, route, key=new_key()))


def the_line_with(t: Trial, route: str, words: str) -> str:
    t.wait_until(lambda: lines_with(t, route, words), f'a line on {route} with "{words}"')
    let_the_log_settle(t, route)
    lines = lines_with(t, route, words)
    expect(len(lines), 1, f"number of the lines {lines}")
    return lines[0]


def expect_in_order(line: str, *patterns: str) -> None:
    if not re.search(".*".join(patterns), line):
        raise Failure(f"expected {', then '.join(patterns)} in {line!r}")


@rule("log", "own_commits", "hooks", "watching")
def own_success_without_a_write_is_logged(t: Trial) -> None:
    earlier = lines_with(t, OWN, "without a write")
    for effect in write(), action("mark"), hook():
        expect_fresh(t.post(script(effect), OWN, key=new_key()))
    t.wait_until(lambda: "hook" in t.effects(), "the hook")  # or the next rule would get its row
    expect_fresh(t.post(script(RANDOM, status=422), OWN, key=new_key()), 422)
    let_the_log_settle(t, OWN)
    expect(lines_with(t, OWN, "without a write"), earlier, "lines after effects and an error")

    for _ in range(2):
        expect_fresh(t.post(script(RANDOM), OWN, key=new_key()))
    expect_in_order(the_line_with(t, OWN, "without a write"), "mark_?[eE]ffect")


@rule("log", "own_commits", "catch", "watching")
def own_error_that_is_stored_after_a_temporary_error_is_logged(t: Trial) -> None:
    words = "temporary database error"
    cancelled = action("catch", in_attempts(ALWAYS, failure("57014")))
    duplicate = action("catch", in_attempts(ALWAYS, failure("23505")))
    earlier = lines_with(t, OWN, words)
    for actions in [cancelled], [duplicate, write()]:
        expect_fresh(t.post(script(*actions, status=422), OWN, key=new_key()), 422)
    let_the_log_settle(t, OWN)
    expect(lines_with(t, OWN, words), earlier, "lines after a free key and a lasting error")

    for key in new_key(), new_key():
        first = t.post(script(cancelled, write("audit"), status=422), OWN, key=key)
        expect_replay(t.post(ORDER, OWN, key=key), first)
    expect_in_order(the_line_with(t, OWN, words), "bookkeeping_tables")


@rule("log", "own_commits", "watching")
def own_unknown_outcome_is_logged_with_its_remedies(t: Trial) -> None:
    expect_failure(t.post(script(write(), THROW), OWN))
    for _ in range(2):
        expect_outcome_unknown(t, "order")
    line = the_line_with(t, OWN, "outcome_unknown")
    expect_in_order(line, "rate limiter", "bookkeeping_tables", "temporary_?[sS]tatuses", "atomic")


@rule_for_both("log", "late_users")
def late_user_is_logged_and_gets_no_replay(t: Trial, route: str) -> None:
    """A replay would come after the first part of the handler, which may have charged a card."""
    earlier = lines_with(t, route, "only after")
    expect_fresh(t.post(ORDER, route, user=""))
    let_the_log_settle(t, route)
    expect(lines_with(t, route, "only after"), earlier, "lines after a visitor and a user")

    for _ in range(2):
        expect_fresh(t.post(ORDER, route, user="", headers=[("Late-User", t.user)]))
    line = the_line_with(t, route, "only after")
    expect_in_order(line, f"POST {route}", "exclude")


def the_line_about_the_case(
    t: Trial, principal: str, key: str, words: str = "unknown outcome"
) -> str:
    def lines() -> list[str]:
        return [line for line in lines_with(t, OWN, words) if f"key {key}" in line]

    t.wait_until(lines, f'a line with "{words}" and the key {key}')
    let_the_log_settle(t, OWN)
    [line] = lines()
    expect_in_order(line, f"principal_id {principal}", f"key {key}")
    return line


def the_latest_case(t: Trial) -> tuple[str, str]:
    query = """SELECT ARRAY[principal_id, key]::text[] FROM idempotency_unknown_outcomes()
               ORDER BY created_at DESC LIMIT 1"""
    principal, key = t.value(query)
    return principal, key


@rule("log", "own_commits", "logged_cases")
def own_each_failure_after_the_mark_is_logged_with_its_key(t: Trial) -> None:
    """No client retries here."""
    for handler in script(write(), THROW), script(write(), status=502):
        key = new_key()
        t.post(handler, OWN, key=key)
        the_line_about_the_case(t, t.user, key)


@rule("log", "own_commits", "logged_cases", "logged_users", "tenant")
def own_line_about_a_case_names_its_user(t: Trial) -> None:
    expect_failure(t.post(script(write(), THROW), OWN, user="4217", headers=[("Tenant", "north")]))
    principal = t.value("SELECT idempotency_key('user', 'north', '4217')")
    expect_in_order(the_line_about_the_case(t, principal, t.key), 'user "4217"', 'tenant "north"')


@rule("log", "own_commits", "logged_cases", "guests")
def own_line_about_a_case_lacks_the_id_of_its_guest(t: Trial) -> None:
    guest = new_guest()
    expect_failure(t.post(script(write(), THROW), OWN, user="", headers=[("Guest", guest)]))
    the_line_about_the_case(t, *the_latest_case(t))
    leaks = [line for line in t.log_lines() if guest in line or hash_of(guest) in line]
    expect(leaks, [], "lines with the id of the guest")


@rule_for_both("log", "logged_cookies")
def cookie_that_a_replay_drops_is_logged(t: Trial, route: str) -> None:
    words = "replay lacks the cookie"
    earlier = lines_with(t, route, words)
    unstored = script(write(), status=429, headers=setting(["visit=1"]))
    expect_fresh(t.post(unstored, route, key=new_key()), 429)
    let_the_log_settle(t, route)
    expect(lines_with(t, route, words), earlier, "lines after a response that was not stored")

    for name in "login", "token":
        handler = script(write(), headers=setting([f"{name}=hush-hush; Path=/"]))
        expect_fresh(t.post(handler, route, key=new_key()))
    line = the_line_with(t, route, words)
    expect("hush-hush" in line, False, f"the value of the cookie in {line!r}")
    if not earlier:
        expect_in_order(line, "login")


@rule("log", "logged_cookies", "replay_cookies")
def cookie_that_is_replayed_is_not_logged(t: Trial) -> None:
    earlier = lines_with(t, "/listed", "cookie")
    expect_fresh(t.post(script(write(), headers=setting(NAMED)), "/listed"))
    let_the_log_settle(t, "/listed")
    expect(lines_with(t, "/listed", "cookie"), earlier, "lines about cookies")


def our_schema(t: Trial) -> str:
    find = "SELECT pronamespace::regnamespace::text FROM pg_proc WHERE proname = 'idempotency_open'"
    return str(t.value(find))


@contextmanager
def without_the_grant(t: Trial, route: str) -> Iterator[str]:
    """Takes the keys from the service's role, and yields the statement that gives them back."""
    ask = script(write(), action("query", "SELECT quote_ident(current_user)"))
    [role] = t.post(ask, route, key=new_key()).json()
    schema, argument = our_schema(t), role.replace("'", "''")
    grant = f"SELECT {schema}.idempotency_grant('{argument}');"
    t.execute(f"REVOKE ALL ON {schema}.idempotency_keys FROM {role}")
    t.execute(f"REVOKE USAGE ON SCHEMA {schema} FROM {role}")
    try:
        yield grant
    finally:
        t.execute(grant)


@rule_for_both("log", "grants")
def missing_grant_is_logged_with_its_role(t: Trial, route: str) -> None:
    earlier_lines = len(t.log_lines())
    with without_the_grant(t, route) as grant:
        expect(t.post(ORDER, route).status, 500, "status")
    t.wait_until(
        lambda: grant in "\n".join(t.log_lines()[earlier_lines:]), f'a line with "{grant}"'
    )
    expect_fresh(t.post(ORDER, route))
