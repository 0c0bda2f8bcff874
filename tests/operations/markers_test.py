"""migrate reads the markers of a migration as goose does, or runs nothing of that migration."""

import os
import random
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest
from harness import running_cluster

ROOT = Path(__file__).resolve().parents[2]
UP = "INSERT INTO ran VALUES ('up');"
DOWN = "INSERT INTO ran VALUES ('down');"


class Application:
    """A folder of migrations, and a database in which they note the sections that have run."""

    def __init__(self, folder: Path, conninfo: str) -> None:
        self.folder = folder
        self.conninfo = conninfo
        self.reset()

    def reset(self) -> None:
        with psycopg.connect(self.conninfo) as session:
            session.execute("DROP TABLE IF EXISTS ran, goose_db_version")
            session.execute("CREATE TABLE ran (section text)")

    def write(self, *lines: str, number: int = 1) -> None:
        (self.folder / f"{number:05}_own.sql").write_text("\n".join(lines) + "\n")
        (self.folder / "migrations.sha256").unlink(missing_ok=True)
        self.migrate("lock").check_returncode()

    def migrate(self, verb: str) -> subprocess.CompletedProcess[str]:
        database = [] if verb in ("lock", "lint") else [self.conninfo]
        command = [f"{ROOT}/migrations/migrate", verb, *database, str(self.folder)]
        return subprocess.run(command, capture_output=True, text=True)

    def ran(self) -> list[str]:
        with psycopg.connect(self.conninfo) as session:
            return [section for section, in session.execute("TABLE ran")]


@pytest.fixture(scope="module")
def server() -> Iterator[str]:
    with running_cluster() as cluster:
        yield cluster.conninfo


@pytest.fixture(scope="module")
def goose(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("goose")
    script = '. tests/conformance/apps/go/toolchain.sh && install_goose "$0"'
    subprocess.run(["bash", "-c", script, folder], cwd=ROOT, check=True)
    return folder / "goose"


@pytest.fixture
def application(tmp_path: Path, server: str) -> Application:
    return Application(tmp_path, server)


def spelling(name: str, chance: random.Random) -> str:
    """Each part is usually one that goose accepts, and sometimes one that it does not."""
    parts = [
        (["--", "--", "----"], ["---", " --", "\t--"]),
        (["", " ", "  ", "\t"], [" * "]),
        (["+goose"], ["+Goose", "+ goose", "+goose:"]),
        (["", " ", "  ", "\t"], ["_"]),
        ([name, name.lower(), name.upper(), name.swapcase()], [name[:-1], name + "s"]),
        (["", " ", "\t", "\r", " --"], [";", "-"]),
    ]
    return "".join(chance.choice(odd if chance.random() < 0.06 else usual) for usual, odd in parts)


@pytest.mark.parametrize("seed", range(int(os.getenv("SPELLINGS", "30"))))
def test_spelling_is_read_as_by_goose(application: Application, goose: Path, seed: int) -> None:
    chance = random.Random(seed)
    application.write(spelling("Up", chance), UP, spelling("Down", chance), DOWN)
    subprocess.run([goose, "-dir", application.folder, "postgres", application.conninfo, "up"])
    goose_understands = application.ran() == ["up"]
    application.reset()

    status = application.migrate("up").returncode
    assert (status, application.ran()) == ((0, ["up"]) if goose_understands else (1, []))
    assert application.migrate("lint").returncode == status


def test_down_finds_its_section_in_another_spelling(application: Application) -> None:
    application.write("--+goose UP", UP, "-- +goose down", DOWN)
    application.migrate("up")
    application.migrate("down")
    assert application.ran() == ["up", "down"]


@pytest.mark.parametrize(
    "line",
    [
        "-- +goose Undo",
        "-- +goose down (drops it)",
        "-- +goose Up",
        "-- goose Down",
        "-- rollback: +goose Down",
        "-- -- +goose Down\n-- +goose Down",
        "/* +goose Down */",
        "-- '+goose Down' undoes it",
        "SELECT 1; -- +goose Down",
        "-- +goose ENVSUB ON\nSELECT '${PASSWORD}';",
    ],
)
def test_doubtful_marker_stops_the_file(application: Application, line: str) -> None:
    application.write("-- +goose Up", UP, line, DOWN)
    result = application.migrate("up")
    assert (result.returncode, application.ran()) == (1, [])
    assert "line 3 looks like a goose marker" in result.stderr


@pytest.mark.parametrize("line", ["-- +goose up", "-- +goose Up made this table"])
def test_remark_in_down_does_not_begin_another_up(application: Application, line: str) -> None:
    application.write("-- +goose Up", UP, "-- +goose Down", line, DOWN)
    assert (application.migrate("up").returncode, application.ran()) == (1, [])


def test_comments_and_remarks_keep_working(application: Application) -> None:
    application.write(
        "-- +goose Up (adds a row)",
        "-- The line +goose Down ends this section. To undo it, run:",
        "--   goose down",
        '-- "+goose NO TRANSACTION" is not needed',
        "  -- +goose StatementBegin",
        "SELECT 1\n  +goose FROM (SELECT 1 AS goose) AS birds;",
        "-- +goose StatementEnd;",
        UP,
        "-- +goose Down -- rarely needed",
        DOWN,
    )
    assert (application.migrate("up").returncode, application.ran()) == (0, ["up"])


def test_last_comment_can_mention_a_missing_down(application: Application) -> None:
    application.write("-- +goose Up", UP, "-- irreversible, so there is no +goose Down")
    assert (application.migrate("up").returncode, application.ran()) == (0, ["up"])


def test_string_can_begin_like_a_missing_down(application: Application) -> None:
    application.write("-- +goose Up", "SELECT", "  '+goose Down';", UP)
    assert (application.migrate("up").returncode, application.ran()) == (0, ["up"])


def test_variable_in_down_stops_only_down(application: Application) -> None:
    down = "INSERT INTO ran VALUES ('${USER}');"
    application.write("-- +goose Up", UP, "-- +goose Down", "-- +goose ENVSUB ON", down)
    statuses = [application.migrate(verb).returncode for verb in ("lint", "up", "down")]
    assert (statuses, application.ran()) == ([0, 0, 1], ["up"])


def test_applied_file_does_not_stop_later_ones(application: Application) -> None:
    application.write("-- +goose Up", UP)
    application.migrate("up")
    application.write("-- +goose Up", UP, "-- +goose Down;", DOWN)
    application.write("-- +goose Up", UP, number=2)
    assert (application.migrate("up").returncode, application.ran()) == (0, ["up", "up"])


@pytest.mark.parametrize("verb", ["up", "down", "status"])
@pytest.mark.parametrize("name", ["00002_seats.sql", "2_seats.sql"])
def test_a_number_that_is_used_twice_is_refused(
    application: Application, verb: str, name: str
) -> None:
    lines = ["-- +goose Up", UP, "-- +goose Down", DOWN]
    (application.folder / name).write_text("\n".join(lines))
    application.write(*lines, number=1)
    application.write(*lines, number=2)
    result = application.migrate(verb)
    assert (result.returncode, result.stdout) == (1, "")
    assert f"00002_own.sql and {name} have the same number" in result.stderr
    assert application.ran() == []


def copy_our_migrations(folder: Path) -> None:
    for file in [*ROOT.glob("migrations/*.sql"), *ROOT.glob("migrations/partitioned/*.sql")]:
        shutil.copy(file, folder)


def test_a_number_of_the_installation_is_refused(application: Application) -> None:
    copy_our_migrations(application.folder)
    application.write("-- +goose Up", UP, "-- +goose Down", DOWN, number=1)
    assert "have the same number" in application.migrate("up").stderr
    assert application.ran() == []


@pytest.mark.parametrize("name", ["00004_orders.sql", "00004_products.sql"])
def test_our_optional_migration_may_share_a_number(tmp_path: Path, name: str) -> None:
    with running_cluster() as cluster:
        application = Application(tmp_path, cluster.conninfo)
        copy_our_migrations(application.folder)
        lines = ["-- +goose Up", UP, "-- +goose Down", DOWN]
        (application.folder / name).write_text("\n".join(lines))
        application.migrate("lock").check_returncode()
        assert "applied 00004_partitioned_keys.sql" in application.migrate("up").stdout
        assert application.ran() == ["up"]

        application.migrate("down").check_returncode()
        assert application.migrate("status").stdout.count("pending") == 1
