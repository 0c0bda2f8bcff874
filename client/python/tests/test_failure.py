"""The class and the facts of an error tell whether its connection is lost, not its message."""

import psycopg2
import pytest
import sqlalchemy.exc
from django.db import InterfaceError

from pg_idempotency._base.failure import looks_lost


@pytest.fixture(autouse=True)
def empty_tables():
    """These tests need no server."""


def test_interface_error_of_psycopg2_is_a_loss():
    error = InterfaceError("in other words")
    error.__cause__ = psycopg2.InterfaceError("in other words")
    assert looks_lost(error)


@pytest.mark.parametrize("is_lost, text", [(True, "in other words"), (False, "a closed cursor")])
def test_sqlalchemy_says_whether_it_has_lost_the_connection(is_lost, text):
    cause = Exception(text)
    error = sqlalchemy.exc.InterfaceError("SELECT 1", {}, cause, connection_invalidated=is_lost)
    assert looks_lost(error) == is_lost
