"""The shortcut works on a minor release that has added a field to a structure of the server."""

from __future__ import annotations

import os
import re
import shutil
from pathlib import Path

from sessions import run

HEADERS = Path(run(os.environ.get("PG_CONFIG", "pg_config"), "--includedir-server"))
STRUCTURES = {
    "nodes/execnodes.h": ["ResultRelInfo", "EState", "IndexInfo"],
    "executor/tuptable.h": ["TupleTableSlot"],
    "access/tableam.h": ["TM_FailureData"],
    "utils/snapshot.h": ["SnapshotData"],
    "utils/rel.h": ["RelationData"],
}


def machine_code(headers: Path) -> str:
    options = ["-std=c++23", "-O2", "-S", "-o", "-", "-Iextension", "-Iclient/include", "-Isql"]
    options += ["-isystem", str(headers), "-idirafter", "extension/pg/fallback"]
    sources = [f"extension/keys/shortcut/{name}.cpp" for name in ("shortcut", "writer")]
    return "".join(run(os.environ.get("CXX", "c++"), *options, source) for source in sources)


def test_no_instruction_depends_on_the_size_of_a_structure(tmp_path: Path) -> None:
    headers = Path(shutil.copytree(HEADERS, tmp_path / "headers"))
    before = machine_code(headers)
    for header, names in STRUCTURES.items():
        text = (headers / header).read_text()
        for name in names:
            text, count = re.subn(rf"^}}\s*{name};", r"void *added[4]; \g<0>", text, flags=re.M)
            assert count == 1, name
        (headers / header).write_text(text)
    assert machine_code(headers) == before
