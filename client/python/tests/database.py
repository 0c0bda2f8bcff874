"""A look at the database from outside of the service."""

import functools
import os
import uuid

import psycopg2

from pg_idempotency._base.keys import principal_id
from pg_idempotency._store.sealing import Secret

DATABASE = "shop"


@functools.cache
def shared_connection(database):
    connection = psycopg2.connect(dbname=database)
    connection.autocommit = True
    return connection


def sql(statement, *values, database=None):
    """Returns the first column of the result."""
    with shared_connection(database or os.environ["PGDATABASE"]).cursor() as cursor:
        cursor.execute(statement, values or None)
        return [row[0] for row in cursor.fetchall()] if cursor.description else []


def effects():
    return sql("SELECT name FROM effects ORDER BY name")


def take_effects():
    """Returns the effects, and removes them."""
    return sql("WITH gone AS (DELETE FROM effects RETURNING name) SELECT name FROM gone ORDER BY 1")


def stored_keys():
    return sql("SELECT count(*) FROM idempotency_keys")[0]


def stored_fingerprints():
    return sql("SELECT encode(request_sha256, 'hex') FROM idempotency_keys")


def keyed_fingerprint(plain_hash):
    """What a service stores for a request of its usual user."""
    secret = Secret(os.environ["IDEMPOTENCY_SECRET"].split(",")[0].encode())
    return secret.fingerprint(principal_id("someone"), plain_hash)


def new_key():
    key = str(uuid.uuid4())
    return f"{key[:14]}7{key[15:]}"


def insert(name):
    return f"INSERT INTO effects VALUES ('{name}')"


def fail_with(condition):
    return f"DO $$ BEGIN RAISE EXCEPTION 'planned' USING ERRCODE = '{condition}'; END $$"


def end_session_of(context):
    sql("SELECT pg_terminate_backend(%s, 60000)", context.execute("SELECT pg_backend_pid()"))
