"""Visitors without an account. The id of a guest is a credential, such as a session cookie."""

import hashlib
import json
import uuid

import peer
from client import Call, Response
from proxy import FORBIDDEN
from rules import rule
from script import GATE, ORDER, RANDOM, script, write
from trial import Trial, expect, expect_fresh, expect_replay


def new_guest() -> str:
    return str(uuid.uuid4())


def hash_of(guest: str) -> str:
    return hashlib.sha256(guest.encode()).hexdigest()


def start_as(t: Trial, guest: str, handler: str = ORDER) -> Call:
    return t.start(handler, user="", headers=[("Guest", guest)])


def post_as(t: Trial, guest: str) -> Response:
    return start_as(t, guest).response()


@rule("guests")
def retry_of_a_guest_gets_the_stored_response(t: Trial) -> None:
    guest = new_guest()
    first = post_as(t, guest)
    expect_fresh(first)
    expect_replay(post_as(t, guest), first)
    t.expect_effects("order")


@rule("guests", "proxy")
def id_of_a_guest_stays_out_of_the_database(t: Trial) -> None:
    t.expect_proxy()
    guest = FORBIDDEN.decode() + new_guest()
    first = post_as(t, guest)
    expect_fresh(first)
    expect_replay(post_as(t, guest), first)


@rule("guests")
def id_of_a_guest_is_in_no_row(t: Trial) -> None:
    """The server would keep this id as a principal, because it is a UUID."""
    guest = new_guest()
    expect_fresh(post_as(t, guest))
    for table in ("idempotency_keys", "principals"):
        query = f"SELECT count(*) FROM {table} AS whole WHERE strpos(whole::text, %s) > 0"
        expect(t.value(query, guest), 0, f"rows of {table} with the id")


@rule("guests")
def key_of_a_guest_is_stored_under_the_hash_of_the_id(t: Trial) -> None:
    """Another library has to find it there."""
    guest = new_guest()
    expect_fresh(post_as(t, guest))
    owner = t.value("SELECT idempotency_key('guests')::text") + hash_of(guest)
    fingerprint = peer.as_stored(peer.secret_of_service(t), owner, peer.hash_of(t, "/plain"))
    request = t.members("plain") | {"user": hash_of(guest), "guest": True, "sealed": True}
    request["fingerprint"] = fingerprint.hex()
    query = "SELECT next, status FROM idempotency_open(%s)"
    reply = t.rival.execute(query, [json.dumps(request)]).fetchone()
    expect(reply, ("send", 201), "next and status in the other process")


@rule("guests")
def guests_do_not_share_keys(t: Trial) -> None:
    slow, quick = new_guest(), new_guest()
    with t.closed_gate():
        call = start_as(t, slow, script(write(), RANDOM, GATE))
        t.wait_at_gate()
        quick_response = post_as(t, quick)
        expect_fresh(quick_response)
    slow_response = call.response()
    expect_fresh(slow_response)
    expect_replay(post_as(t, slow), slow_response)
    expect_replay(post_as(t, quick), quick_response)
    t.expect_effects("order", "order")


@rule("guests")
def guest_does_not_share_keys_with_a_user(t: Trial) -> None:
    guest = new_guest()
    expect_fresh(post_as(t, guest))
    expect_fresh(t.post(user=guest))
    expect_fresh(t.post(user=hash_of(guest)))
