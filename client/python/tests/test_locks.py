"""An advisory lock that the handler releases is held until the request commits."""

import pytest
from database import effects, fail_with, sql
from services import WITH_SQLALCHEMY, Response
from sqlalchemy import func, select

LOCKS = {
    "one key": ("pg_advisory_lock(7)", "pg_advisory_unlock(7)"),
    "negative key": ("pg_advisory_lock(-5000000000)", "pg_catalog.PG_ADVISORY_UNLOCK(-5000000000)"),
    "two keys": ("pg_advisory_lock_shared(-1, 2)", "pg_advisory_unlock_shared(-1, 2)"),
    "all": ("pg_advisory_lock(7)", "pg_advisory_unlock_all()"),
}


def locks():
    return sql("SELECT (classid, objid, mode)::text FROM pg_locks WHERE locktype = 'advisory'")


def write_under_a_lock(context, lock=LOCKS["one key"]):
    """Returns the locks that the server showed meanwhile."""
    context.execute(f"SELECT {lock[0]}")
    held = locks()
    context.execute("INSERT INTO effects SELECT count(*) FROM effects")
    assert context.execute(f"SELECT {lock[1]}") is not False
    return held


@pytest.mark.parametrize("lock", LOCKS)
def test_released_lock_is_held_until_the_commit(service, lock):
    @service.handle
    def handler(context):
        for _ in range(2):
            held = write_under_a_lock(context, LOCKS[lock])
            assert locks() == held != []

    assert (service.post().status, effects(), locks()) == (201, ["0", "1"], [])


@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
def test_lock_of_a_session_that_rolls_back_is_held(service):
    @service.handle
    def handler(context):
        with service.session() as locker:
            locker.execute(select(func.pg_advisory_lock(7)))
            context.write("order")
            assert locker.scalar(select(func.pg_advisory_unlock(7)))
        assert len(locks()) == 1

    assert (service.post().status, effects(), locks()) == (201, ["order"], [])


@pytest.mark.parametrize(
    "end, status",
    [
        (lambda context: Response(409), 409),
        (lambda context: Response(502), 502),
        (lambda context: context.execute("SELECT 1 / 0"), 500),
        (lambda context: context.execute(fail_with("serialization_failure")), 503),
        (lambda context: Response(307), 500),
    ],
)
def test_request_that_fails_leaves_no_lock(service, end, status):
    @service.handle
    def handler(context):
        write_under_a_lock(context)
        return end(context)

    assert (service.post().status, effects(), locks()) == (status, [], [])


def test_lock_that_the_handler_keeps_stays(service):
    @service.handle
    def handler(context):
        context.execute("SELECT pg_advisory_lock(8)")
        write_under_a_lock(context)

    assert (service.post().status, locks()) == (201, ["(0,8,ExclusiveLock)"])
    sql("SELECT pg_terminate_backend(pid, 60000) FROM pg_locks WHERE locktype = 'advisory'")
