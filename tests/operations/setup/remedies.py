"""The rows of remedies_test.py.

A printed command that changes privileges, roles, configuration or data needs a row here. If only
the operator can know what is right, or the finding is rare, print a sentence instead.
"""

from __future__ import annotations

from typing import NamedTuple

from manual import example
from stock_server import ROOT, SUPERUSER

EXTENSION, SQL_ONLY = ("extension",), ("sql-only",)
BOTH = EXTENSION + SQL_ONLY


class Fault(NamedTuple):
    found: str  # patterns for the messages, separated by " & "
    commands: str  # like a remedy: lines with $ are for the shell
    ways: tuple[str, ...] = EXTENSION
    lost: str = ""  # probes that the fault itself breaks for good
    said_by: str = ""  # a shell command that prints the remedy, in place of the doctor
    hint: str = r"HINT: .*?[Rr]un:? (.*;)"  # finds the remedy in that output
    typed_as: str = "{}"  # how the operator completes that remedy
    decision: str = ""  # what the operator types after reading a sentence
    examiner: str = SUPERUSER  # who runs the doctor


def typed(label: str) -> str:
    """The example's command behind a prompt, in one line and without its comment."""
    lines = [line.partition("  # ")[0].strip() for line in example(label).splitlines()]
    return f"$ {' '.join(lines)}\n"


def as_role(role: str, statement: str) -> str:
    return f"psql -X -h localhost -U {role} shop <<'SQL'\n{statement}\nSQL"


def request(user: str, expected: str) -> str:
    return f"""SET search_path = public, idempotency;
    DO $$ DECLARE reply record; BEGIN
      LOOP
        SELECT * INTO reply FROM idempotency_open(jsonb_build_object('user', '{user}', 'key', 'k',
          'key_format', 'text', 'action', 'order', 'fingerprint', repeat('ab', 32)));
        EXIT WHEN reply.next <> 'commit_and_again';
      END LOOP;
      ASSERT {expected}, reply::text;
      PERFORM idempotency_close(reply.claim, '{{"status": 201}}', '1') WHERE reply.next = 'run';
    END $$"""


KEYS = "idempotency.idempotency_keys"
ALTER = f"ALTER TABLE {KEYS}"
CRON = "\\connect postgres\n"
OUR_JOB = "WHERE jobname ~ 'idempotency'"
OTHER_JOB = "SELECT cron.schedule_in_database('report', '@daily', 'SELECT', 'shop', 'support');"
SETUP = "sudo -u postgres pg_idempotency setup"
WRONG_PASSWORD = "ALTER ROLE shop_cleaner PASSWORD 'other'"
OWNER = "'host=localhost dbname=shop user=shop_owner'"
REPLAY = request("first", "reply.status = 201")
EMPTY = "DROP SCHEMA idempotency CASCADE;"
NOTHING = r"\A\Z"  # a healthy server that only looks like a faulty one
MANY_LOGINS = """CREATE ROLE staff; CREATE ROLE tenants;
    SELECT idempotency.idempotency_grant('tenants');
    GRANT CONNECT ON DATABASE shop TO staff, tenants;
    DO $$ BEGIN FOR n IN 1..4000 LOOP
      EXECUTE format('CREATE USER tenant_%s IN ROLE tenants', n);
      EXECUTE format('CREATE USER person_%s IN ROLE staff', n);
    END LOOP; END $$"""
RESTORE = typed("production-dump") + "$ dropdb shop\n" + typed("production-restore")
NO_ACL = RESTORE.replace("pg_restore", "pg_restore --no-acl")
NO_OWNER = RESTORE.replace("pg_restore", "pg_restore --no-owner")
NO_OWNER += "ALTER DATABASE shop OWNER TO shop_owner; ALTER TABLE orders OWNER TO shop_owner"
# A new table or function has no grants, and only the operator knows who needs them.
GRANTS = f"{example('access')} {example('setup-cron-owner')}"
OLD_EXTENSION = """DROP EXTENSION pg_idempotency;
    CREATE EXTENSION pg_idempotency SCHEMA idempotency;
    SELECT idempotency.idempotency_install();
    UPDATE pg_extension SET extversion = '1.9' WHERE extname = 'pg_idempotency'"""
POLICIES = example("setup-search-path") + example("row-level-security")
FORCED = POLICIES + example("force-row-level-security") + ";"
REPORTS = "open_cases unfinished secrets monitor pg_monitor"

DAMAGED_TABLE = f"""{ALTER} SET UNLOGGED, ALTER response_status TYPE int, ALTER state DROP DEFAULT,
      ALTER action DROP NOT NULL, ALTER action SET DEFAULT 'x', ALTER response_body SET NOT NULL,
      DROP resource_id, ADD note text NOT NULL DEFAULT '', DROP CONSTRAINT idempotency_keys_pkey,
      DROP CONSTRAINT idempotency_keys_state_check;
    {ALTER} ALTER note DROP DEFAULT;
    DROP INDEX {KEYS}_expires_at_idx"""
NEGLECTED_TABLE = f"""{ALTER} DISABLE TRIGGER ALL, SET (autovacuum_enabled = off);
    UPDATE pg_index SET indisvalid = false WHERE indexrelid = '{KEYS}_expires_at_idx'::regclass"""
TRIGGER_OF_THE_SERVICE = f"""GRANT ALL ON ALL TABLES IN SCHEMA idempotency TO shop_app;
    CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''refused''; END';
    ALTER FUNCTION refuse OWNER TO shop_app;
    CREATE TRIGGER refuse BEFORE DELETE ON {KEYS} EXECUTE FUNCTION refuse()"""
BAD_TTL = "ALTER DATABASE shop SET idempotency.key_ttl = 'long';"
SETTINGS = f"""{BAD_TTL} ALTER DATABASE shop SET idempotency.key_tll = '2h';
    ALTER ROLE shop_app SET synchronous_commit = off"""
OLD_KEY_AND_SECRET = f"""INSERT INTO {KEYS} (principal_id, key, action, request_sha256, state,
      response_status, response_body, expires_at)
    SELECT id, gen_random_uuid(), 'POST /a', '', 'completed', 200, '{{"access_token": "abc"}}',
      now() + days * interval '1 day'
    FROM idempotency.principals, unnest(ARRAY[-2, 1]) AS days"""
EMPTY_PARTITIONS = rf"""{typed("partition-the-keys")} DROP TABLE {KEYS}_first;
    SELECT format('CREATE TABLE {KEYS}_%s PARTITION OF {KEYS} FOR VALUES FROM (%L) TO (%L)',
      n, rpad('019' || n, 32, '0'), rpad('019' || n, 32, 'f')),
      format('ALTER TABLE {KEYS}_%s OWNER TO idempotency_owner', n)
    FROM generate_series(11, 22) AS n \gexec"""

OF_THE_DOCTOR = {
    "empty": Fault("critical .*not installed", EMPTY, lost="replay monitor", decision=GRANTS),
    "no-extension": Fault(
        "not installed", "DROP EXTENSION pg_idempotency", lost="monitor", decision=GRANTS
    ),
    "old": Fault("warning .*is 1.0", "DROP FUNCTION idempotency.idempotency_version", SQL_ONLY),
    "no-table": Fault(
        "critical .*is missing", f"DROP TABLE {KEYS}", lost="replay", decision=GRANTS
    ),
    "damaged-table": Fault(
        "unlogged & critical .*type integer & critical .*no default instead & critical .*'x'"
        " & warning .*may be NULL & critical .*needs NULL & resource_id is missing & you added"
        " & no PRIMARY KEY & warning .*no CHECK & no index",
        DAMAGED_TABLE,
    ),
    "neglected-table": Fault("are disabled & autovacuum is off & is not valid", NEGLECTED_TABLE),
    "no-owner": Fault("critical a superuser owns", NO_OWNER, BOTH),
    "owner-role": Fault(
        "critical .*the member support, the right LOGIN",
        "GRANT idempotency_owner TO support; ALTER ROLE idempotency_owner LOGIN",
    ),
    "trigger": Fault("may create triggers & a function of shop_app", TRIGGER_OF_THE_SERVICE, BOTH),
    "service": Fault("critical shop_app lacks", f"REVOKE UPDATE ON {KEYS} FROM shop_app", BOTH),
    "public": Fault("critical PUBLIC has", f"GRANT ALL ON {KEYS} TO PUBLIC"),
    "no-acl": Fault(
        "critical .*no grants at all", NO_ACL, BOTH, "monitor pg_monitor", decision=GRANTS
    ),
    "superuser-dumps": Fault(NOTHING, f"REVOKE ALL ON {KEYS} FROM pg_database_owner", lost="dump"),
    "many-logins": Fault(NOTHING, MANY_LOGINS),
    "no-policy": Fault("critical .*no policy", f"{ALTER} ENABLE ROW LEVEL SECURITY", lost="dump"),
    "forced": Fault(
        "critical .*from the cleanup & critical .*their owner & -- .*CREATE POLICY reports",
        FORCED + f"ALTER POLICY own_keys ON {KEYS} TO shop_app",
        SQL_ONLY,
        f"dump {REPORTS}",
    ),
    "settings": Fault("critical .*invalid & warning .*no setting & commit is off", SETTINGS),
    "keys": Fault("critical .*keep up & warning .*hold a secret", OLD_KEY_AND_SECRET, BOTH),
    "partitions": Fault("no partition covers & could not drop: 12", EMPTY_PARTITIONS, lost="dump"),
    "rights": Fault(
        "may not use & pg_ls_dir & only its own jobs & hides rows",
        f"""{POLICIES} REVOKE USAGE ON SCHEMA idempotency FROM PUBLIC, support""",
        lost="dump",
        examiner="support",
    ),
    "no-cron": Fault(
        "not created in postgres",
        f"{CRON} DROP EXTENSION pg_cron; DROP OWNED BY shop_cleaner;\n"
        "\\connect shop\nDROP OWNED BY shop_cleaner; DROP ROLE shop_cleaner",
        decision=CRON + OTHER_JOB,
    ),
    "cron-not-created": Fault(
        "not created in this database & BYPASSRLS",
        f"""{CRON} DROP EXTENSION pg_cron;
        $ sudo pg_conftool set cron.database_name shop; sudo service postgresql restart""",
        lost="dump",
        decision=OTHER_JOB,
    ),
    "no-job": Fault(f"not scheduled & {SETUP}", f"{CRON} DELETE FROM cron.job {OUR_JOB}"),
    "no-job-of-the-owner": Fault(  # setup refuses a superuser there
        "not scheduled & schedule_in_database", f"{CRON} DELETE FROM cron.job {OUR_JOB}", SQL_ONLY
    ),
    "job-off": Fault("switched off", f"{CRON} UPDATE cron.job SET active = false {OUR_JOB}"),
    "job-login": Fault(
        "may not log in",
        "ALTER ROLE shop_cleaner NOLOGIN; REVOKE ALL ON DATABASE shop FROM shop_cleaner",
    ),
    "job-password": Fault(rf"connection failed & 'localhost', port \d+ & {SETUP}", WRONG_PASSWORD),
    "job-password-of-the-owner": Fault("connection failed & .pgpass.new", WRONG_PASSWORD, SQL_ONLY),
    "job-privilege": Fault(
        "may not run the cleanup",
        "REVOKE ALL ON ROUTINE idempotency.idempotency_cleanup FROM shop_cleaner",
        BOTH,
    ),
    "job-superuser": Fault(
        "as the superuser",
        f"""ALTER SCHEMA idempotency OWNER TO postgres;  -- shop_owner keeps the procedure
        {CRON} UPDATE cron.job SET username = USER {OUR_JOB}""",
        SQL_ONLY,
    ),
    "orphan": Fault(
        "the role trial of job",
        f"""{CRON} CREATE ROLE trial LOGIN;
        SELECT cron.schedule_in_database('trial', '@daily', 'SELECT', 'postgres', 'trial');
        DROP ROLE trial""",
        decision=f"{CRON} SELECT cron.unschedule(jobid) FROM cron.job WHERE username = 'trial'",
    ),
}

OF_HINTS = {
    "install-hint": Fault(
        "is missing",
        f"DROP TABLE {KEYS}",
        lost="replay",
        said_by=as_role("shop_app", REPLAY),
        decision=GRANTS,
    ),
    "migrate-hint": Fault(
        "is missing",
        f"DROP TABLE {KEYS}",
        SQL_ONLY,
        "replay",
        said_by=as_role("shop_owner", "SELECT idempotency.idempotency_install()"),
        hint="Run (migrations/migrate up)",
        typed_as="$ {} " + OWNER,
        decision=GRANTS,
    ),
    "portable-hint": Fault(
        "permission denied",
        EMPTY,
        lost="replay monitor",
        said_by=f"migrations/migrate up {OWNER} --schema idempotency",
        hint="run: (migrate portable) CONNINFO(.*)",
        typed_as="$ migrations/{} " + OWNER + "{}",
        decision=GRANTS,
    ),
    "update-hint": Fault(
        "has version 1.9",
        OLD_EXTENSION,
        lost="monitor",
        said_by=f"migrations/migrate up {OWNER}",
        decision=GRANTS,
    ),
    "forced-hint": Fault(
        "POLICY expired_keys & POLICY reports",
        FORCED,
        SQL_ONLY,
        "dump",
        said_by="\n".join(
            [
                as_role("shop_owner", example("packages-cleanup")),
                as_role("monitor", example("production-open-cases")),
                as_role(
                    "shop_app",
                    """SET search_path = idempotency;
                    SELECT idempotency_key('user', 'first') AS principal \\gset
                    SET app.principal = :'principal';
                    SELECT idempotency_begin(:'principal', gen_random_uuid(), 'a', sha256(''))""",
                ),
            ]
        ),
    ),
    "setting-hint": Fault(
        "invalid value",
        BAD_TTL,
        said_by=as_role("shop_app", "SELECT idempotency.idempotency_setting('key_ttl')"),
        hint="for example: (.*;)",
    ),
}

# The libraries' own tests show that they log these texts, so the rows read them from the source.
OF_LIBRARIES = {
    "cpp-install": Fault(
        "To install",
        EMPTY,
        lost="replay monitor",
        said_by=f"cat '{ROOT}/client/src/base/program_error.hpp'",
        hint='"(migrations/migrate [a-z]+) DATABASE(.*?)"',
        typed_as="$ {} dbname=shop {}",
        decision=GRANTS,
    ),
    "go-install": Fault(
        "To install",
        EMPTY,
        lost="replay monitor",
        said_by=f"cat '{ROOT}/client/go/store.go'",
        hint='"(migrations/migrate [a-z]+) DATABASE(.*?)"',
        typed_as="$ {} " + OWNER + "{}",
        decision=GRANTS,
    ),
    "package-install": Fault(  # the installers of Node, Python and Rails send the same SQL
        "pg_idempotency Begin",
        EMPTY,
        lost="replay monitor",
        said_by="python3 -c 'from pg_idempotency._base.installation import script\n"
        """print(script("idempotency"))' >install.sql; grep Begin install.sql; ls install.sql""",
        hint="(install.sql)",
        typed_as="$ psql -1 -v ON_ERROR_STOP=1 -f {} " + OWNER,
        decision=GRANTS,
    ),
    "no-access": Fault(
        "may not use pg_idempotency",
        f"REVOKE ALL ON {KEYS} FROM shop_app",
        said_by="python3 -c 'from pg_idempotency._base.failure import MissingGrant\n"
        """print(MissingGrant("shop_app", "idempotency", "permission denied"))'""",
        hint="administrator: (.*)",
    ),
}
FAULTS = OF_THE_DOCTOR | OF_HINTS | OF_LIBRARIES

# A run takes seconds, so these rows of the doctor, which do not affect each other, share one.
TOGETHER = [
    ("neglected-table", "public", "settings", "job-login"),
    ("owner-role", "job-off"),
    ("orphan", "no-policy"),
    ("service", "job-privilege"),
    ("partitions", "no-cron"),
]


def runs() -> dict[str, Fault]:
    faults = dict(FAULTS)
    in_new_session = ";\n\\connect shop\n"
    for names in TOGETHER:
        rows = [faults.pop(name) for name in names]
        [ways] = {row.ways for row in rows}
        faults["+".join(names)] = Fault(
            found=" & ".join(row.found for row in rows),
            commands=in_new_session.join(f"{row.commands}\n" for row in rows),
            ways=ways,
            lost=" ".join(row.lost for row in rows),
            decision=in_new_session.join(row.decision for row in rows if row.decision),
        )
    return faults
