"""A user's test with a fixed key, and with SQLAlchemy's usual fixture, which rolls back."""

import pytest
from shop import Session, app, engine
from sqlalchemy import text


@pytest.fixture
def connection():
    with engine.connect() as connection:
        transaction = connection.begin()
        Session.configure(bind=connection)
        yield connection
        transaction.rollback()


def test_retry_is_replayed(connection):
    client = app.test_client()
    responses = [client.post("/refunds", headers={"Idempotency-Key": "one"}) for _ in range(2)]
    assert [response.headers.get("Idempotent-Replay") for response in responses] == [None, "true"]
    assert connection.execute(text("SELECT count(*) FROM ledger")).scalar() == 2
