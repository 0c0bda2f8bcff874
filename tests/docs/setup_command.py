"""What the tests of pg_idempotency setup share: the command, an application and its state."""

from __future__ import annotations

from pathlib import Path

from stock_server import SUPERUSER, Shop

SETUP = "sudo -u postgres pg_idempotency setup shop --service shop_app"
AS_OWNER = "pg_idempotency setup 'host=localhost dbname=shop user=shop_owner' --service shop_app"


def application(shop: Shop, name: str) -> None:
    """Creates a database from before pg_idempotency, to which every login may connect."""
    for role in (f"{name}_owner", f"{name}_app"):
        shop.psql(SUPERUSER, f"CREATE ROLE {role} LOGIN PASSWORD 'change-me'", "postgres")
        shop.save_password(role)
    shop.shell(SUPERUSER, f"createdb --owner {name}_owner {name}")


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


def state(shop: Shop) -> list[str]:
    """Returns all that a set-up could change: objects, privileges, passwords and jobs."""
    text = shop.shell(SUPERUSER, "pg_dumpall --schema-only")
    if shop.psql(SUPERUSER, "SELECT to_regclass('cron.job')", "postgres"):
        text += shop.psql(SUPERUSER, "TABLE cron.job ORDER BY jobid", "postgres") + "\n"
    if password_file(shop).exists():
        text += password_file(shop).read_text()
    return [
        line for line in text.splitlines() if not line.startswith(("\\restrict", "\\unrestrict"))
    ]
