"""What the tests of the set-up share: the command, steps of the manual, and the server's state."""

from __future__ import annotations

import re
from pathlib import Path

from manual import example
from stock_server import SUPERUSER, Shop

SETUP = "sudo -u postgres pg_idempotency setup shop --service shop_app"
AS_OWNER = "pg_idempotency setup 'host=localhost dbname=shop user=shop_owner' --service shop_app"
REMOVE = "sudo -u postgres pg_idempotency remove shop"
HEALTHY = "the job has succeeded\ndoctor: ok: 0 critical, 0 warning, 0 unknown"


def admin(shop: Shop, statements: str) -> str:
    """Runs the statements as a superuser in the database postgres, where pg_cron usually is."""
    return shop.psql(SUPERUSER, statements, "postgres")


def on_server(shop: Shop, command: str) -> None:
    """Runs the command as the server's system user, in that user's home."""
    shop.shell(SUPERUSER, "sudo -u postgres sh", stdin=f"umask 077; cd; {command}")


def application(shop: Shop, name: str) -> None:
    """Creates a database from before pg_idempotency, to which every login may connect."""
    for role in (f"{name}_owner", f"{name}_app"):
        admin(shop, f"CREATE ROLE {role} LOGIN PASSWORD 'change-me'")
        shop.save_password(role)
    shop.shell(SUPERUSER, f"createdb --owner {name}_owner {name}")


def configure(shop: Shop, *settings: str) -> None:
    """Restarts the server with settings such as "cron.log_run off"."""
    commands = [f"sudo pg_conftool set {setting}" for setting in settings]
    shop.shell(SUPERUSER, "\n".join([*commands, "sudo service postgresql restart"]))


def load_pg_cron(shop: Shop, *settings: str) -> None:
    configure(shop, "shared_preload_libraries pg_cron", *settings)


def job_by_hand() -> str:
    """The statement of the manual page that schedules the job."""
    [statement] = re.findall(r"SELECT cron.schedule_in_database[^;]+;", example("setup-cron"))
    return str(statement)


def set_up_by_hand(shop: Shop) -> None:
    shop.shell(SUPERUSER, example("setup-extension") + example("setup-cron"))


def set_up_sql_only_by_hand(shop: Shop) -> None:
    shop.shell(SUPERUSER, example("setup-sql-only") + example("setup-cron"))
    shop.psql("shop_owner", example("setup-cron-owner"))


def dump_with_backup_role(shop: Shop) -> None:
    shop.psql(SUPERUSER, example("production-backup-role"))
    shop.save_password("backup")
    shop.shell(SUPERUSER, example("production-dump").replace("shop_owner", "backup"))


def restore(shop: Shop) -> None:
    shop.shell(SUPERUSER, "dropdb --force shop")
    shop.shell(SUPERUSER, example("production-restore"))


def request(shop: Shop, role: str = "shop_app") -> str:
    """Sends the same request each time. Returns "started" or "replay"."""
    facts = """'{"user": "42", "create_principal": true, "key": "one", "key_format": "text",
        "action": "order"}'::jsonb || jsonb_build_object('fingerprint', repeat('ab', 32))"""
    statements = f"""DO $$ DECLARE reply record; BEGIN
        LOOP
          SELECT * INTO reply FROM idempotency.idempotency_open({facts});
          EXIT WHEN reply.next <> 'commit_and_again';
        END LOOP;
        IF reply.next = 'run' THEN
          PERFORM idempotency.idempotency_close(reply.claim, '{{"status": 201}}', '{{}}');
        END IF;
        RAISE INFO '%', CASE WHEN reply.next = 'run' THEN 'started'
          WHEN reply.status = 201 THEN 'replay' ELSE reply::text END;
        END $$"""
    return shop.psql(role, statements).split("INFO:  ")[1]


def password_file(shop: Shop) -> Path:
    return Path(shop.server.folder, ".pgpass")


def save_password_on_server(shop: Shop, role: str) -> None:
    on_server(shop, f"printf '*:*:*:{role}:change-me' >>.pgpass")  # some editors add no newline


def schedules(shop: Shop) -> str:
    return admin(shop, "SELECT schedule, username FROM cron.job WHERE database = 'shop'")


def state(shop: Shop) -> list[str]:
    """Returns all that a set-up could change: objects, privileges, passwords and jobs."""
    text = shop.shell(SUPERUSER, "pg_dumpall --schema-only --exclude-database=template1")
    if admin(shop, "SELECT to_regclass('cron.job')"):
        text += admin(shop, "TABLE cron.job ORDER BY jobid") + "\n"
    if password_file(shop).exists():
        text += password_file(shop).read_text()
    return [
        line for line in text.splitlines() if not line.startswith(("\\restrict", "\\unrestrict"))
    ]
