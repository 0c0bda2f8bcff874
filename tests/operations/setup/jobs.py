"""Runs the jobs in cron.job at once, in place of pg_cron, which would wait for the next minute.

pg_cron_test.py shows that the real pg_cron logs in and records its runs in the same way.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor, wait
from typing import NamedTuple

import psycopg
from setup_command import password_file
from stock_server import SUPERUSER, Shop

RECORD_RUN = """
    INSERT INTO cron.job_run_details
    SELECT jobid, nextval('cron.runid_seq'), 0, database, username, command, %s, %s, now(), now()
    FROM cron.job WHERE jobid = %s"""


class Job(NamedTuple):
    """A row of cron.job."""

    jobid: int
    jobname: str
    command: str
    nodename: str
    nodeport: int
    database: str
    username: str


def run_jobs(shop: Shop, condition: str = "true") -> list[str]:
    """Runs each active job that meets the condition. Returns the names of those that succeeded."""
    succeeded = []
    with shop.connect(SUPERUSER, database="postgres") as session:
        [(database,)] = session.execute("SHOW cron.database_name")
    with shop.connect(SUPERUSER, database=database) as cron:
        if cron.execute("SELECT to_regclass('cron.job')").fetchall() == [(None,)]:
            return []
        query = f"SELECT {', '.join(Job._fields)} FROM cron.job WHERE active AND {condition}"
        for job in map(Job._make, cron.execute(query).fetchall()):
            error = error_of(shop, job)
            cron.execute(RECORD_RUN, ["failed" if error else "succeeded", error, job.jobid])
            if not error:
                succeeded.append(job.jobname)
    return sorted(succeeded)


def error_of(shop: Shop, job: Job) -> str:
    """Logs in with the server's password file, and runs the job's command."""
    try:
        with psycopg.connect(
            host=job.nodename,
            port=job.nodeport,
            dbname=job.database,
            user=job.username,
            passfile=str(password_file(shop)),
            autocommit=True,
        ) as session:
            session.execute(job.command)
    except psycopg.Error as error:
        return str(error) if error.sqlstate else "connection failed"
    return ""


def with_jobs(shop: Shop, command: str, status: int = 0) -> str:
    """Types a command such as setup, and meanwhile runs each job that it makes due."""
    with ThreadPoolExecutor() as thread:
        said = thread.submit(shop.shell, SUPERUSER, command, status)
        while not wait([said], timeout=0.3).done:
            run_jobs(shop, "schedule IN ('* * * * *', '1 seconds')")
    return said.result()
