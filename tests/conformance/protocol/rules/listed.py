"""The rules of a route that are lists: temporary_statuses and replay_cookies."""

from client import Response
from proxy import FORBIDDEN, LOSE_REPLY
from rules import rule
from script import JSON, ORDER, in_attempts, notice, script, sql, write
from trial import Trial, expect, expect_fresh, expect_replay

# Only the name counts, and a date has a comma that does not separate two cookies.
BASKET = "basket=a=1; Expires=Wed, 01 Jan 2098 00:00:00 GMT; Path=/"
NAMED = [BASKET, "theme=dark; Path=/"]
OTHERS = ["baskets=2; Path=/", "other=basket=3; Path=/"]


def setting(cookies: list[str]) -> list[tuple[str, str]]:
    return JSON + [("Set-Cookie", cookie) for cookie in cookies]


def cookies_of(response: Response) -> list[str]:
    return sorted(value for name, value in response.headers if name.lower() == "set-cookie")


def add_rules(prefix: str, route: str, *needs: str) -> None:
    kept_writes = ["first"] if route == "/own" else []
    # Without the rule, the route would store this status.
    listed = 423 if route == "/own" else 410

    def frees_the_key(t: Trial, status: int) -> None:
        expect_fresh(t.post(script(write("first"), status=status), route), status)
        expect_fresh(t.post(ORDER, route))
        t.expect_effects("order", *kept_writes)

    @rule("temporary_statuses", *needs, name=f"{prefix}listed_4xx_frees_the_key")
    def client_error(t: Trial) -> None:
        frees_the_key(t, listed)

    @rule("temporary_statuses", *needs, name=f"{prefix}listed_5xx_frees_the_key")
    def server_error(t: Trial) -> None:
        frees_the_key(t, 503)

    @rule("temporary_statuses", *needs, name=f"{prefix}status_that_is_not_listed_is_stored")
    def other_error(t: Trial) -> None:
        first = t.post(script(write("first"), status=409), route)
        expect_replay(t.post(ORDER, route), first)

    @rule("replay_cookies", *needs, name=f"{prefix}retry_gets_only_the_named_cookies")
    def named_cookies(t: Trial) -> None:
        first = t.post(script(write(), headers=setting(NAMED + OTHERS)), route)
        expect(len(cookies_of(first)), len(NAMED + OTHERS), "cookies of the first response")
        replay = t.post(ORDER, route)
        expect_replay(replay, first)
        named = [cookie for cookie in cookies_of(first) if cookie.startswith(("basket=", "theme="))]
        expect(cookies_of(replay), named, "cookies of the replay")

    @rule("replay_cookies", "proxy", *needs, name=f"{prefix}other_cookies_stay_out_of_the_database")
    def other_cookies(t: Trial) -> None:
        t.expect_proxy(route)
        session = f"session={FORBIDDEN.decode()}; Path=/"
        first = t.post(script(write(), headers=setting([BASKET, session])), route)
        expect_fresh(first)
        expect_replay(t.post(ORDER, route), first)


add_rules("", "/listed")
add_rules("own_", "/own", "own_commits")


@rule("replay_cookies", "proxy")
def first_response_has_all_cookies_after_a_lost_reply(t: Trial) -> None:
    t.expect_proxy()
    lose_reply = sql(in_attempts(1, notice(LOSE_REPLY)))
    first = t.post(script(write(), lose_reply, headers=setting(NAMED + OTHERS)), "/listed")
    expect_fresh(first)
    expect(len(cookies_of(first)), len(NAMED + OTHERS), "cookies of the first response")
