"""A row of format 4 can have an empty Content-Type, for a body that had no type."""

import uuid

from database import sql

UNTYPED = '{"body": "hello", "headers": {"Content-Type": ""}}'


def test_empty_type_is_not_replayed(start, kind):
    service, key = start(kind), f"01890a5d-ac96-7{str(uuid.uuid4())[15:]}"
    service.handle(lambda context: context.write("order"))
    service.post(key)
    sql("UPDATE idempotency_keys SET response_status = -200, response_body = %s", UNTYPED)
    replay = service.post(key)
    assert (replay.is_replay, replay.text) == (True, "hello")
    assert replay.headers.get("Content-Type") != ""
