"""As conftest.py, this deletes the keys before each test, as docs/packages.md advises."""

import pytest
from sqlalchemy import text
from shop import engine  # of your test database


@pytest.fixture(autouse=True)
def forget_keys():
    with engine.begin() as connection:
        connection.execute(text("DELETE FROM idempotency.idempotency_keys"))
