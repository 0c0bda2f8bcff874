"""The list of all tests. Each module of this package adds those of one part of docs/protocol.md.

A feature is something that not every library has. Many libraries lack the following features, so
check.py tests one only if --with names it. Name it under this condition:

- own_commits, temporary_statuses, replay_cookies: your library has that mode or option.
- existing_handler: your library passes that member to open, runs a handler once per request, and
  refuses a required key without a user.
- outer_commit: your service has the middleware for the header Outer, which is described below.
- key_format: your library has that option, and your service has the routes below /any.
- body_limits: your library has the option max_body_values. Set it to 3000 for the routes below
  /any, and let no parser read their bodies first.
- idle_timeout: your handler can sleep. This needs the default of idempotency.idle_timeout, and a
  table of keys that Citus has not distributed.
- time_limits: your library does not run a slow handler again after a lost connection.
- thrown_redirects, thrown_errors: your framework lets a handler throw such a response.
- bookkeeping: your library lets the server decide which commits get the mark.
- lost_marks: your library tells close that its mark has committed.
- slow_attempts, status_408: your library waits after age_ms, and reports a 408 like a 5xx.
- lost_keys: your library reports lost_key, and leaves out single_commit once it has sent the
  response.
- status_307, placeholder_keys: your service lets a client follow a 307, and refuses the key
  undefined. /own and /any/own need different actions.
- empty_keys: your HTTP server passes on a header with an empty value.
- events: your library reports events, and your service writes each one into its log as conformance
  event: KIND STATUS DETAIL, with 0 for no status.
- logged_cases, logged_users, logged_cookies: your library logs each unknown outcome, the user's id
  in that line, and a cookie that a replay drops.
- grants: your library logs a missing grant. The program revokes the service's access to the keys
  for a moment, so it has to be their owner or a superuser.
- version_check: your library refuses a database that is too old, and logs the command that updates
  it. These rules need a process that has not served a key yet.
- empty_users: your library treats an empty id of a user or a guest as no id.
- added_ignored_fields: your library replays a key from before a route had ignored fields, and sends
  the hash of the whole body only when it has to.
- late_users: your library asks for the user again after the handler. The handler then begins by
  making the header Late-User the user of its request.
- untyped_bodies: your library passes an empty Content-Type for a body that has none.
- transfer_encoding: a handler can set Transfer-Encoding: chunked, and leave the chunks to the
  framework.
- side_work, late_work: your driver lets a handler do the action beside or later. A library can
  easily lose those writes.
- roles: you have run CREATE ROLE conformance_visitor ROLE service, with the role of your service in
  place of service.
- early_connection: your service has the middleware below, and the handler of /own uses the
  middleware's connection.
- early_transaction: your library also runs its own transactions on that connection, as in Django
  and Rails.

The last two features test an application that prepares its connection before your library sees the
request. For them, add a middleware that runs before your library, and only for a request with the
header Prepare. It takes a connection from the pool and runs the value of that header, which is one
statement, as an application does to choose a tenant. When the response has finished, it runs RESET
search_path, ignores any error, and gives the connection back.

For outer_commit, a middleware before your library begins a transaction if a request to /own has the
header Outer, and the handler's statements use it. When the middleware has the response, it commits
for Outer: commit. For Outer: fail, it rolls back and responds with 500.

For own_commits, idle_timeout and time_limits, connect the program as the role that owns
idempotency_keys, because some rules make a key older or put a trigger on the table.

check.py expects every other feature, unless --without names it. The service then does not need its
routes (README.md) and actions (script.py). Besides the features of those, a library can lack these:

- one_transaction: The library has that mode. Without it, your service needs only /own, /own_ignore,
  /own_secret and /any/own.
- watching: With own commits, the library sees the handler's statements, so a retry runs after a
  failure that wrote nothing. A library that marks first lacks this.
- sealing: The library seals its responses, and keys its fingerprints.
- optional_key: A request to /plain without a key runs the handler.
- form_keys: The hidden field idempotency_key of a form is a key.
- guests: A request with the id of a guest, and without a user, can have a key.
- queries, uploads: A keyed request can have a query, or be multipart/form-data.
- tenant, correlation_id: The library passes this member to the server.
- second_attempt: After a conflict, the library runs the handler again within the same request. A
  library with existing_handler lacks this.
- command_tags: The driver shows the command tag of COMMIT.
- proxy: The service connects through proxy.py.
- sessions: A connection keeps its session between transactions. Behind a pooler it does not, so
  POOLER=pgbouncer in the environment leaves this feature out.
"""

import functools
from collections.abc import Callable
from dataclasses import dataclass

from trial import Trial

Test = Callable[[Trial], None]
RouteTest = Callable[[Trial, str], None]

# A library can lack these.
FEATURES = """catch causes command_tags correlation_id create_principal deadlines derived_keys
    failover form_keys guests hooks ignored_fields location log one_transaction optional_key proxy
    queries required_key sealing second_attempt secrets sessions slow_server steps tenant
    transactions ttl uploads watching""".split()
# These are tested only for a service that asks for them.
FEATURES_ON_REQUEST = """added_ignored_fields body_limits bookkeeping early_connection
    early_transaction empty_keys empty_users events existing_handler grants idle_timeout key_format
    late_users late_work logged_cases logged_cookies logged_users lost_keys lost_marks native
    outer_commit own_commits placeholder_keys replay_cookies response_object roles side_work
    slow_attempts status_307 status_408 temporary_statuses thrown_errors thrown_redirects
    thrown_values time_limits transfer_encoding untyped_bodies version_check""".split()
FEATURES += FEATURES_ON_REQUEST


@dataclass(frozen=True)
class Rule:
    test: Test
    needs: frozenset[str]

    @property
    def part(self) -> str:
        """The name of the module that has the rule."""
        return self.test.__module__.removeprefix("rules.")


RULES: dict[str, Rule] = {}


def rule(*needs: str, name: str | None = None) -> Callable[[Test], Test]:
    """Adds a test that needs these features. By default it has the name of its function.

    A test is about one transaction unless it needs own_commits.
    """
    if "own_commits" not in needs:
        needs = (*needs, "one_transaction")

    def add(test: Test) -> Test:
        assert set(needs) <= set(FEATURES) and (name or test.__name__) not in RULES
        RULES[name or test.__name__] = Rule(test, frozenset(needs))
        return test

    return add


def rule_for_both(
    *needs: str, name: str | None = None, routes: tuple[str, str] = ("/plain", "/own")
) -> Callable[[RouteTest], RouteTest]:
    """Adds a test for the first route, and one with the prefix own_ for the second."""

    def add(test: RouteTest) -> RouteTest:
        plain_name = name or test.__name__
        rule(*needs, name=plain_name)(_on_route(test, routes[0]))
        rule("own_commits", *needs, name=f"own_{plain_name}")(_on_route(test, routes[1]))
        return test

    return add


def _on_route(test: RouteTest, route: str) -> Test:
    @functools.wraps(test)  # so that the rule stays in the part of its test
    def run(t: Trial) -> None:
        test(t, route)

    return run
