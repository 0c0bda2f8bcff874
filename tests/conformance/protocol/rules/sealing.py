"""Nobody who has the database but not the secret can read, test or change a stored response."""

import base64
import hashlib
import json
import uuid

from client import Response
from peer import Peer, hash_of
from proxy import FORBID, FORBIDDEN
from rules import rule, rule_for_both
from script import COUNT, GATE, JSON, ORDER, THROW, Headers
from script import action, notice, script, sql, step, write
from sealing import MARKER, Contents, Row, Secret
from trial import Trial, expect, expect_fresh, expect_problem, expect_replay, new_key

TOKEN = FORBIDDEN.decode()
BODY_WITH_TOKEN = b'{"token": "%s"}' % FORBIDDEN


def expect_other_secret(response: Response) -> None:
    expect_problem(response, 409, "outcome_unknown")
    expect((response.json().get("reason"), response.is_replay), ("other_secret", False), "reason")


def stored_contents(t: Trial, owner: str) -> Contents:
    """Unseals the latest row of an owner, whose first 36 characters are its principal."""
    status, fingerprint, sealed = t.value(
        """SELECT ARRAY[response_status::text, encode(request_sha256, 'hex'),
             response_body ->> 'base64']
           FROM idempotency_keys WHERE principal_id = %s ORDER BY created_at DESC LIMIT 1""",
        owner[:36],
    )
    row = Row(owner, bytes.fromhex(fingerprint), -int(status))
    return Secret(t.secrets[0]).unseal(row, base64.b64decode(sealed))


def replace_sealed_value(t: Trial, sealed: bytes, user: str) -> None:
    body = json.dumps({"headers": {}, "base64": base64.b64encode(sealed).decode()})
    update = """UPDATE idempotency_keys SET response_body = %s
                WHERE principal_id = %s AND key = %s RETURNING true"""
    expect(t.value(update, body, user, t.key), True, "the row is there")


def forbid_hash(t: Trial, route: str, body: str) -> None:
    """From now on, the proxy cuts a connection that carries the plain hash of this request."""
    forbid = script(sql(notice(FORBID + hash_of(t, route, body).hex().encode())))
    expect_fresh(t.post(forbid, "/own" if route == "/own" else "/plain", key=new_key()))


def expect_clean_dump(t: Trial, route: str, body: str) -> None:
    """Searches the user's rows as a dump has them, and what their base64 decodes to."""
    dump = t.value(
        """SELECT string_agg(whole::text
             || coalesce(encode(decode(response_body ->> 'base64', 'base64'), 'escape'), ''), '')
           FROM idempotency_keys AS whole WHERE principal_id = %s""",
        t.user,
    )
    for word in TOKEN, hash_of(t, route, body).hex():
        expect(word in dump, False, f"{word} is in the table")


@rule_for_both("sealing", "proxy")
def token_and_plain_hash_stay_out_of_the_database(t: Trial, route: str) -> None:
    """The proxy sees all that a log of the statements would have."""
    t.expect_proxy(route)
    password = f'{{"password":"{t.key}"}}'
    forbid_hash(t, route, password)
    responses: list[tuple[int, Headers, bytes]] = [
        (201, JSON, BODY_WITH_TOKEN),
        (422, JSON, BODY_WITH_TOKEN),
        (204, [("Access-Token", TOKEN), ("Authorization", f"Bearer {TOKEN}")], b""),
        (200, [("Content-Type", f"text/html; name={TOKEN}"), ("ETag", f'"{TOKEN}"')], b"<p>"),
        (303, [("Location", f"/download/{TOKEN}?signature={TOKEN}")], b""),
    ]
    for status, headers, body in responses:
        t.key = new_key()
        handler = script(write(), status=status, headers=headers, body=body)
        first = t.post(handler, route, body=password.encode())
        expect_fresh(first, status)
        replay = t.post(ORDER, route, body=password.encode())
        expect_replay(replay, first)
        for name, _ in headers:
            expect(replay.header(name), first.header(name), f"{name} of the replay")
        expect(TOKEN in f"{replay.headers} {replay.body!r}", True, f"the token is in {replay}")

    failure = t.post(script(status=500, body=BODY_WITH_TOKEN), route, key=new_key())
    expect((failure.status, failure.body), (500, BODY_WITH_TOKEN), "response that is not stored")
    expect_clean_dump(t, route, password)


@rule_for_both("sealing", "proxy", "replay_cookies", routes=("/listed", "/own"))
def token_in_a_replayed_cookie_stays_out_of_the_database(t: Trial, route: str) -> None:
    t.expect_proxy(route)
    first = t.post(script(write(), headers=[*JSON, ("Set-Cookie", f"basket={TOKEN}")]), route)
    replay = t.post(ORDER, route)
    expect_replay(replay, first)
    expect(f"basket={TOKEN}" in (replay.header("Set-Cookie") or ""), True, f"cookie in {replay}")
    expect_clean_dump(t, route, "{}")


@rule("sealing", "proxy", "steps")
def token_in_a_step_stays_out_of_the_database(t: Trial) -> None:
    t.expect_proxy()
    password = f'{{"password":"{t.key}"}}'
    forbid_hash(t, "/steps", password)
    issue = step("issue", COUNT, action("query", f"SELECT '{TOKEN[:5]}' || '{TOKEN[5:]}'"))
    expect_fresh(t.post(script(issue, THROW), "/steps", body=password.encode()), 500)
    expect(t.post(script(issue), "/steps", body=password.encode()).json(), [TOKEN], "results")
    t.expect_attempts(1)
    expect_clean_dump(t, "/steps", password)


@rule_for_both("proxy")
def authorization_stays_out_of_the_database(t: Trial, route: str) -> None:
    """This holds for a library that stores plain rows too."""
    t.expect_proxy(route)
    first = t.post(script(write(), headers=[*JSON, ("Authorization", TOKEN)]), route)
    expect((first.status, first.header("Authorization")), (201, TOKEN), "status, Authorization")
    expect_replay(t.post(ORDER, route), first)


@rule_for_both("sealing")
def client_gets_the_bytes_of_the_handler(t: Trial, route: str) -> None:
    body = b'{"$type":"Order",   "version": 3, "total":1.50, "a":2}'
    first = t.post(script(write(), body=body), route)
    for response in first, t.post(ORDER, route):
        expect(response.body, body, "body")
        expect(response.header("Cache-Control") is None, False, "Cache-Control is missing")


@rule_for_both("sealing", "existing_handler")
def version_of_an_existing_handler_becomes_no_etag(t: Trial, route: str) -> None:
    first = t.post(script(write(), body=b'{"version": 3}'), route)
    for response in first, t.post(ORDER, route):
        expect(response.header("ETag") == '"3"', False, "the version has become an ETag")


@rule_for_both("sealing")
def row_has_the_documented_format(t: Trial, route: str) -> None:
    headers = [*JSON, ("Link", "</a>"), ("Link", "</b>"), ("Retry-After", "7")]
    for items in 1, 200:
        t.key, order = new_key(), new_key()
        body = json.dumps({"items": ["A-1"] * items, "id": order.upper()}).encode()
        expect_fresh(t.post(script(write(), headers=headers, body=body), route))
        contents = stored_contents(t, t.user)
        expect((contents.body, contents.is_deflated), (body, items > 1), "body, and deflated")
        stored = dict(contents.headers)
        expect((stored["link"], stored.get("retry-after")), ("</a>, </b>", None), "headers")
        expect(t.stored("resource_id::text"), order, "resource_id")


@rule_for_both("sealing", "tenant")
def row_is_sealed_for_the_principal_of_its_tenant(t: Trial, route: str) -> None:
    for user in t.user.upper(), f"user-{t.user}":
        first = t.post(ORDER, route, user=user, headers=[("Tenant", "north")])
        owner = t.value("SELECT idempotency_key('user', 'north', %s)::text", user.lower())
        expect(stored_contents(t, owner).body, first.body, "stored body")


@rule_for_both("sealing", "guests")
def row_is_sealed_for_its_guest(t: Trial, route: str) -> None:
    first = t.post(ORDER, route, user="", headers=[("Guest", t.user)])
    guests = t.value("SELECT idempotency_key('guests')::text")
    owner = guests + hashlib.sha256(t.user.encode()).hexdigest()
    expect(stored_contents(t, owner).body, first.body, "stored body")


@rule_for_both("sealing")
def changed_row_gives_no_response_and_runs_no_handler(t: Trial, route: str) -> None:
    first = t.post(ORDER, route)
    sealed = base64.b64decode(t.stored("response_body ->> 'base64'"))
    # A byte of the marker, the rest of the label, the nonce, the ciphertext and the tag.
    places = [1, 5, 12, 25, len(sealed) - 1]
    changed = [sealed[:at] + bytes([sealed[at] ^ 1]) + sealed[at + 1 :] for at in places]
    for value in *changed, sealed[:-1], sealed[:24], MARKER:
        replace_sealed_value(t, value, t.user)
        expect_other_secret(t.post(ORDER, route))

    replace_sealed_value(t, sealed, t.user)
    expect_replay(t.post(ORDER, route), first)
    t.execute(f"UPDATE idempotency_keys SET response_status = -200 WHERE key = '{t.key}'")
    expect_other_secret(t.post(ORDER, route))
    t.expect_attempts(1)


@rule_for_both("sealing")
def copied_row_opens_for_no_other_user(t: Trial, route: str) -> None:
    expect_fresh(t.post(ORDER, route))
    fingerprint = t.stored("request_sha256")
    sealed = base64.b64decode(t.stored("response_body ->> 'base64'"))
    other = str(uuid.uuid4())
    expect_fresh(t.post(ORDER, route, user=other))
    expect(t.stored("count(DISTINCT request_sha256)"), 2, "fingerprints of two equal requests")

    replace_sealed_value(t, sealed, other)
    expect_other_secret(t.post(ORDER, route, user=other))
    copy = "UPDATE idempotency_keys SET request_sha256 = %s WHERE key = %s RETURNING true"
    t.value(copy, fingerprint, t.key)
    expect_problem(t.post(ORDER, route, user=other), 422, "idempotency_key_reuse")
    t.expect_attempts(2)


@rule("sealing", "steps")
def changed_step_ends_its_request(t: Trial) -> None:
    Peer(t, "/steps", Secret(t.secrets[0])).finish_step("reserve", b"[]")
    expect_fresh(t.post(script(step("reserve", COUNT), THROW), "/steps"), 500)
    damaged = json.dumps({"base64": base64.b64encode(Secret(t.secrets[0]).label * 9).decode()})
    t.execute(f"""UPDATE idempotency_keys SET response_body = '{damaged}'
            WHERE principal_id = '{t.user}' AND key <> '{t.key}'""")
    handler = script(action("ignore", "", step("reserve", COUNT)), step("charge", COUNT))
    expect_other_secret(t.post(handler, "/steps"))
    t.expect_attempts(0)


@rule("sealing", "steps")
def late_step_gets_the_response_of_its_request(t: Trial) -> None:
    with t.closed_gate():
        call = t.start(script(step("reserve", write(), GATE)), "/steps")
        t.wait_at_gate()
        Peer(t, "/steps", Secret(t.secrets[0])).respond(b"[7]")
    replay = call.response()
    expect((replay.status, replay.is_replay, replay.body), (201, True, b"[7]"), "replay")
    t.expect_effects()


@rule_for_both("sealing", "key_format", routes=("/any/plain", "/any/own"))
def sealed_cookie_is_dropped_without_its_rule(t: Trial, route: str) -> None:
    Peer(t, route, Secret(t.secrets[0])).respond(b"[7]", 201, [*JSON, ("Set-Cookie", "basket=1")])
    replay = t.post(ORDER, route)
    expect((replay.body, replay.header("Set-Cookie")), (b"[7]", None), "body, cookie")


@rule_for_both("sealing", "watching")
def passed_on_request_in_progress_is_not_stored(t: Trial, route: str) -> None:
    body = b'{"code": "request_in_progress", "of": "the bank"}'
    response = t.post(script(status=409, body=body), route)
    expect((response.status, response.body), (409, body), "response")
    expect_fresh(t.post(ORDER, route))


# A rollback takes this setting back. Compressed, the text is far below it.
LOW_LIMIT = sql("SET idempotency.response_limit = '1kB'")
LONG_TEXT = action("query", "SELECT repeat('x', 2000)")


@rule("sealing")
def response_limit_counts_a_response_before_compression(t: Trial) -> None:
    expect(t.post(script(write(), LOW_LIMIT, LONG_TEXT)).status, 500, "status")
    t.expect_nothing_committed()


@rule("sealing", "steps")
def response_limit_counts_a_step_before_compression(t: Trial) -> None:
    response = t.post(script(step("order", write(), LOW_LIMIT, LONG_TEXT)), "/steps")
    expect(response.status, 500, "status")
    t.expect_nothing_committed()
