"""Each import of version 1.3 works with the wheel. names_of_1.3.json has its modules.

For each of them it lists the public names, and the frameworks that its import needed.
"""
import json
import pathlib
import shutil
import subprocess
import sys
import textwrap
import zipfile

import pytest

TESTS = pathlib.Path(__file__).resolve().parent
BUILDER = "/usr/bin/python3"  # a virtual environment may have no setuptools
MODULES = json.loads((TESTS / "names_of_1.3.json").read_text())
FRAMEWORKS = {name for module in MODULES.values() for name in module["needs"].split()}
NEEDS = sorted({module["needs"] for module in MODULES.values()})


@pytest.fixture(autouse=True)
def empty_tables():
    """These tests need no server."""


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    """The folder with the content of the wheel."""
    folder = tmp_path_factory.mktemp("wheel")
    source = folder / "source"  # setuptools builds in the folder of the package
    shutil.copytree(TESTS.parent, source, ignore=shutil.ignore_patterns("tests", "build", "*-info"))
    build = "import setuptools.build_meta as backend; backend.build_wheel('..')"
    subprocess.run([BUILDER, "-c", build], cwd=source, check=True)
    (wheel,) = folder.glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(folder / "installed")
    return folder / "installed"


@pytest.fixture
def run(installed):
    """Runs a program in a new process, which has the wheel and only some frameworks."""

    def run_program(program, needs=""):
        missing = sorted(FRAMEWORKS - set(needs.split()))
        start = f"""
            import sys
            sys.path.insert(0, {str(installed)!r})
            sys.modules.update(dict.fromkeys({missing}))
            import pg_idempotency
            assert pg_idempotency.__file__.startswith(sys.path[0])
        """
        text = textwrap.dedent(start) + textwrap.dedent(program)
        subprocess.run([sys.executable, "-I", "-"], input=text, text=True, check=True)

    return run_program


@pytest.mark.parametrize("needs", NEEDS, ids=lambda needs: needs or "no framework")
def test_each_name_can_be_imported_with_the_frameworks_of_before(run, needs):
    lines = []
    for path, module in MODULES.items():
        if module["needs"] == needs:
            lines.append(f"import {path}")
            lines += [f"from {path} import {name}" for name in module["names"].split()]
    run("\n".join(lines), needs)


def test_module_is_found_in_each_way(run):
    run(
        """
        import importlib.util
        assert pg_idempotency.runner.Runner
        from pg_idempotency import routes
        assert routes is sys.modules["pg_idempotency.routes"] and "Routes" in dir(routes)
        from pg_idempotency.copies import *
        from pg_idempotency.sharing import *
        assert Copies and SharedConnection and PROTECTED_WRITES
        assert importlib.util.find_spec("pg_idempotency.messages")
        """
    )


def test_old_name_is_the_same_object(run):
    run(
        """
        from pg_idempotency._transaction.guard import Guard
        from pg_idempotency._exchange.routes import Routes
        assert pg_idempotency.sharing.SharedConnection is Guard
        assert pg_idempotency.routes.Routes is Routes
        """
    )


def test_unknown_name_is_still_an_error(run):
    run(
        """
        import importlib.util
        assert not importlib.util.find_spec("pg_idempotency.unknown")
        assert not hasattr(pg_idempotency, "unknown")
        assert not hasattr(pg_idempotency.routes, "unknown")
        assert not hasattr(importlib.import_module("pg_idempotency.store"), "unknown")
        """
    )


@pytest.mark.parametrize(
    "old, module, name",
    [
        ("sharing.PROTECTED_WRITES", "_transaction.guard", "PROTECTED_WRITES"),
        ("sharing.SharedConnection", "_transaction.guard", "Guard"),
        ("exchange.NO_STATEMENT", "_exchange.keyed_transaction", "NO_STATEMENT"),
    ],
)
def test_patch_of_an_old_path_reaches_the_code(run, old, module, name):
    run(
        f"""
        from unittest import mock
        import pg_idempotency.{module} as new
        before = new.{name}
        with mock.patch("pg_idempotency.{old}", "patched"):
            assert new.{name} == "patched"
        assert new.{name} is before
        """
    )


def test_django_finds_dotted_paths(run):
    run(
        """
        import django
        from django.conf import settings
        from django.utils.module_loading import import_string
        settings.configure(INSTALLED_APPS=["pg_idempotency"])
        django.setup()
        assert import_string("pg_idempotency.django.IdempotencyMiddleware")
        assert import_string("pg_idempotency.django_users.user_id_of")
        """,
        needs="django",
    )


def test_wheel_has_each_file_of_the_package(installed):
    def files_in(root):
        paths = (path for path in (root / "pg_idempotency").rglob("*") if path.is_file())
        return {path.relative_to(root) for path in paths if path.suffix != ".pyc"}

    assert files_in(installed) == files_in(TESTS.parent)


@pytest.mark.parametrize("name", ["__init__", "django", "fastapi", "flask", "forms", "keys"])
def test_documented_module_is_a_file_for_type_checkers(installed, name):
    assert (installed / "pg_idempotency" / f"{name}.py").is_file()
