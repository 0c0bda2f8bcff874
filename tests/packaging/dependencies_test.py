"""What make demo and make test do about a machine that has, or lacks, what they need.

Each test makes up a machine: a folder with the only programs on its PATH. Some are those of this
machine, and others, like apt-get and sudo, are scripts that note how they were called.
"""

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness import running_cluster

ROOT = Path(__file__).resolve().parents[2]
PG_CONFIG = str(shutil.which(os.environ.get("PG_CONFIG", "pg_config")))
BASICS = "awk bash cat cut dirname env grep ls mkdir mktemp rm sed sh sleep tail tee uname xargs"
SERVERS_COMPILER = subprocess.check_output([PG_CONFIG, "--cc"], text=True).split()[0]
BUILD_TOOLS = f"as c++ cmake {Path(SERVERS_COMPILER).name} ld make pkg-config"
CONDA_LINE = "micromamba env create -y -f environment.yml && micromamba activate pg_idempotency"


class Machine:
    """Has all that the build needs, an ordinary user, and no package manager."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.environment = {"PATH": str(folder), "PG_CONFIG": PG_CONFIG}
        for name in f"{BASICS} {BUILD_TOOLS}".split():
            (folder / name).symlink_to(str(shutil.which(name)))
        self.add("id", "echo 1000")

    def add(self, program: str, script: str = "") -> None:
        self.remove(program)
        path = self.folder / program
        path.write_text(f'#!/bin/sh\necho "{program} $*" >>"{self.folder}/calls"\n{script}\n')
        path.chmod(0o755)

    def remove(self, program: str) -> None:
        (self.folder / program).unlink(missing_ok=True)

    def add_apt(
        self, cmake: str = "4.4.0-1", gcc: str = "4:16.1.0-1", postgresql: int = 15
    ) -> None:
        """dpkg knows no package, so everything here has come from elsewhere."""
        self.add("apt-get")
        self.add("dpkg", "exit 1")
        self.add("dpkg-query", "exit 1")
        self.add(
            "apt-cache",
            f"""case $2 in
              cmake) echo '  Candidate: {cmake}' ;;
              g++) echo '  Candidate: {gcc}' ;;
              postgresql) echo '  Depends: postgresql-{postgresql}' ;;
            esac""",
        )

    def hide_from_pkg_config(self, module: str) -> None:
        self.add("pkg-config", f'[ "$2" != {module} ] && {shutil.which("pkg-config")} "$@"')

    def add_cmake_package(self, name: str, target: str) -> None:
        prefix = self.folder / "my libraries"
        config = prefix / f"lib/cmake/{name}/{name}Config.cmake"
        config.parent.mkdir(parents=True)
        config.write_text(f"add_library({name}::{target} INTERFACE IMPORTED)\n")
        self.environment["CMAKE_PREFIX_PATH"] = str(prefix)

    def calls_of(self, program: str) -> list[str]:
        calls = (self.folder / "calls").read_text() if (self.folder / "calls").exists() else ""
        return [call for call in calls.splitlines() if call.startswith(f"{program} ")]

    def provide(self, *packages: str) -> subprocess.CompletedProcess[str]:
        command = [str(ROOT / "tests/support/packages.sh"), *packages]
        return subprocess.run(command, env=self.environment, capture_output=True, text=True)


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    return Machine(tmp_path)


def test_a_complete_machine_needs_neither_apt_nor_sudo(machine: Machine) -> None:
    machine.add_apt()
    machine.add("sudo")
    result = machine.provide("libgtest-dev", "libcpp-httplib-dev", "postgresql-client")
    assert (result.returncode, result.stdout, result.stderr) == (0, "", "")
    assert machine.calls_of("apt-get") == machine.calls_of("sudo") == []


def test_a_library_needs_only_its_cmake_package(machine: Machine) -> None:
    machine.hide_from_pkg_config("cpp-httplib")
    assert "the library cpp-httplib" in machine.provide("libcpp-httplib-dev").stderr

    machine.add_cmake_package("httplib", target="httplib")
    assert machine.provide("libcpp-httplib-dev").returncode == 0


@pytest.mark.parametrize(
    ("debian", "module", "package", "other_part", "name"),
    [
        ("libgmock-dev", "gmock", "GTest", "gtest_main", "GoogleMock"),
        ("prometheus-cpp-dev", "prometheus-cpp-core", "prometheus-cpp", "util", "prometheus-cpp"),
    ],
)
def test_another_part_of_a_cmake_package_is_not_enough(
    machine: Machine, debian: str, module: str, package: str, other_part: str, name: str
) -> None:
    machine.hide_from_pkg_config(module)
    machine.add_cmake_package(package, target=other_part)
    assert f"the library {name}" in machine.provide(debian).stderr


@pytest.mark.parametrize(
    ("manager", "line"),
    [
        ("dnf", "  sudo dnf install cmake curl coreutils"),
        ("apk", "  sudo apk add cmake curl coreutils"),
        ("brew", "  brew install cmake curl coreutils"),
        ("apt-get", "  sudo apt-get install cmake curl coreutils"),
    ],
)
def test_one_message_names_all_that_is_missing(machine: Machine, manager: str, line: str) -> None:
    machine.add_apt() if manager == "apt-get" else machine.add(manager)
    machine.remove("cmake")
    result = machine.provide("curl", "coreutils")
    lines = result.stderr.splitlines()
    assert result.returncode == 1
    assert lines[:4] == [
        "This machine lacks:",
        "  CMake 4.4 or later",
        "  curl",
        "  the program timeout",
    ]
    assert line in lines and f"  {CONDA_LINE}" in lines
    assert machine.calls_of(manager) == []


def test_the_lines_for_homebrew_put_its_server_on_the_path(machine: Machine) -> None:
    keg = machine.folder / "postgresql@17"
    (keg / "bin").mkdir(parents=True)
    (keg / "bin/pg_config").symlink_to(PG_CONFIG)
    machine.add("brew", f'[ "$1" != --prefix ] || echo "{machine.folder}/$2"')
    del machine.environment["PG_CONFIG"]
    lines = [line for line in machine.provide().stderr.splitlines() if "brew " in line]
    assert "  brew install postgresql@17" in lines
    script = "\n".join([*lines, "tests/support/packages.sh"])
    subprocess.run(["bash", "-ec", script], cwd=ROOT, env=machine.environment, check=True)


def test_homebrews_libpq_is_not_taken_for_a_server(machine: Machine) -> None:
    machine.add("initdb")
    machine.add("pg_config", f'[ "$1" = --bindir ] && echo {machine.folder} || {PG_CONFIG} "$1"')
    del machine.environment["PG_CONFIG"]
    assert "a server of PostgreSQL" in machine.provide().stderr


def test_boost_may_be_where_only_cmake_looks(machine: Machine) -> None:
    # These options hide this machine's own Boost.
    machine.add("c++", f'{shutil.which("c++")} -nostdinc "$@"')
    machine.add("cmake", f'{shutil.which("cmake")} "$@" -DCMAKE_IGNORE_PATH=/usr/include')
    assert "the headers of Boost" in machine.provide("libboost-dev").stderr

    prefix = machine.folder / "homebrew"
    (prefix / "include/boost").mkdir(parents=True)
    (prefix / "include/boost/version.hpp").touch()
    machine.environment["CMAKE_PREFIX_PATH"] = str(prefix)
    assert machine.provide("libboost-dev").stderr == ""


def test_a_user_whom_sudo_refuses_gets_the_message(machine: Machine) -> None:
    machine.add_apt()
    machine.add("sudo", "exit 1")
    assert "  sudo apt-get install curl\n" in machine.provide("curl").stderr
    assert machine.calls_of("sudo") == ["sudo true"]


def test_the_message_says_what_a_system_has_no_package_for(machine: Machine) -> None:
    machine.add("dnf")
    assert "We know no package of dnf for nonsense.\n" in machine.provide("nonsense").stderr


@pytest.mark.parametrize("installed", [False, True])
def test_nothing_is_installed_if_apt_is_too_old(machine: Machine, installed: bool) -> None:
    machine.add_apt(cmake="3.22.1-1ubuntu1.22.04.2", postgresql=14)
    machine.add("sudo")
    machine.environment["PG_CONFIG"] = "pg_config"
    machine.remove("cmake")
    if installed:
        machine.add("cmake", "echo cmake version 3.22.1")
        machine.add("pg_config", '[ "$1" = --version ] && echo "PostgreSQL 14.9 (Ubuntu 14.9-0)"')
    result = machine.provide()
    assert result.returncode == 1
    assert "apt-get has only CMake 3.22.1 and PostgreSQL 14" in result.stderr
    assert CONDA_LINE in result.stderr
    assert machine.calls_of("sudo") == machine.calls_of("apt-get") == []


def test_an_old_gcc_is_not_replaced_by_another_old_one(machine: Machine) -> None:
    machine.add_apt(gcc="4:12.2.0-3")
    machine.add("sudo")
    machine.add("c++", f'{shutil.which("c++")} -U__GNUC__ -D__GNUC__=15 "$@"')
    result = machine.provide()
    assert result.returncode == 1
    assert "  GCC 16 or a Clang" in result.stderr
    assert "apt-get has only GCC 12.2.0," in result.stderr
    assert machine.calls_of("sudo") == machine.calls_of("apt-get") == []


def test_the_manual_has_the_line_of_the_message() -> None:
    assert CONDA_LINE in (ROOT / "docs/install.md").read_text()


def test_make_passes_on_a_path_with_a_space(tmp_path: Path) -> None:
    checkout = tmp_path / "it's my project"
    for name, script in {
        "tests/support/packages.sh": 'echo "$HEADERS"',
        "client/examples/demo.sh": "",
    }.items():
        (checkout / name).parent.mkdir(parents=True)
        (checkout / name).write_text(f"#!/bin/sh\n{script}\n")
        (checkout / name).chmod(0o755)
    command = ["make", "-s", "-f", ROOT / "Makefile", "-o", "build", "demo", "BUILD=my build"]
    output = subprocess.check_output(command, cwd=checkout, env={"PATH": os.environ["PATH"]})
    assert output.decode() == f"{checkout}/my build/server-headers\n"


@pytest.fixture
def cluster() -> Iterator[Path]:
    with running_cluster() as started:
        yield Path(started.folder)


def test_a_throw_away_server_copies_only_what_starts_it(cluster: Path) -> None:
    copies = {
        path.name
        for path in (cluster / "root").rglob("*")
        if path.is_file() and not path.is_symlink() and not path.name.startswith("pg_idempotency")
    }
    assert copies <= {"initdb", "pg_config", "pg_ctl", "postgres"}


def test_a_throw_away_server_gets_a_locale_on_macos(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OSTYPE", "darwin24")
    monkeypatch.delenv("LC_ALL", raising=False)
    command = [str(ROOT / "tests/support/cluster.sh"), "as", "/", "printenv", "LC_ALL"]
    assert subprocess.check_output(command, text=True) == "C\n"
