#!/usr/bin/env python3
"""Fills the generated parts of docs/sql.md from the catalogs: reference.py CONNINFO FOLDER

The database holds the extension and the migrations. The page gets only the first sentence of each
function's COMMENT, so that sentence has to make sense alone.
"""

import json
import pathlib
import re
import subprocess
import sys
import textwrap
from collections.abc import Iterable
from typing import Any

Row = dict[str, Any]

# The heading of each task, and its functions without their prefix.
TASKS = {
    "Run an operation once": "begin complete save_final jsonb",
    "Handle an HTTP request": "open close begin_request end_request end_with_headers find_request",
    "Make keys and fingerprints": "key key_of_header fingerprint",
    "Install and configure": "install grant version configure setting",
    "Clean up and monitor": "cleanup schedule_cleanup erase stats stored_secrets remove_secrets",
    "Find and settle a request": (
        "lookup open_cases unknown_outcomes prolong_cases resolve release resolve_case release_case"
        " reopen_case unfinished_requests unfinished_stats"
    ),
}
# Applications do not call these, so the page only names them.
FOR_LIBRARIES = "mark has_deferrable check_statement check_deferred"

MEMBERS = """
  SELECT p.proname AS name, p.prokind AS kind, obj_description(p.oid, 'pg_proc') AS comment,
    (SELECT json_agg(json_build_object('name', p.proargnames[n],
        'mode', coalesce(p.proargmodes[n], 'i'), 'type', format_type(t, NULL),
        'default', pg_get_function_arg_default(p.oid, n::integer)) ORDER BY n)
      FROM unnest(coalesce(p.proallargtypes, p.proargtypes::oid[])) WITH ORDINALITY AS a (t, n))
      AS arguments,
    ARRAY(SELECT purpose FROM public.idempotency_install_purposes() WHERE name = p.proname)
      AS purposes
  FROM pg_depend AS d
  JOIN pg_extension AS e ON e.oid = d.refobjid AND e.extname = 'pg_idempotency'
  JOIN pg_proc AS p ON p.oid = d.objid
  WHERE d.classid = 'pg_proc'::regclass AND d.refclassid = 'pg_extension'::regclass
    AND d.deptype = 'e'
    AND NOT starts_with(obj_description(p.oid, 'pg_proc'), 'Internal')
  ORDER BY p.oid"""
SETTINGS = """
  SELECT name, current_setting(name) AS default, concat_ws(' ', short_desc, extra_desc) AS meaning
  FROM pg_settings
  WHERE name LIKE 'idempotency.%'
  ORDER BY name"""


def rows(conninfo: str, query: str) -> list[Row]:
    statements = f"LOAD 'pg_idempotency'; SELECT coalesce(json_agg(q), '[]') FROM ({query}) AS q"
    options = ["--no-psqlrc", "--quiet", "--tuples-only", "--no-align", "--set=ON_ERROR_STOP=1"]
    command = ["psql", *options, "--dbname", conninfo, "--command", statements]
    found: list[Row] = json.loads(subprocess.check_output(command, text=True))
    return found


def wrapped(text: str, indent: str = "") -> str:
    """NUL stands for a space at which no line may end."""
    lines = textwrap.fill(
        text, 100, subsequent_indent=indent, break_on_hyphens=False, break_long_words=False
    )
    return lines.replace("\0", " ") + "\n"


def names(words: str) -> list[str]:
    return [f"idempotency_{word}" for word in words.split()]


def listed(items: Iterable[str]) -> str:
    return ", ".join(f"`{item}`" for item in items)


def parameter(argument: Row) -> str:
    kind = argument["type"].replace("timestamp with time zone", "timestamptz")
    text = f"{argument['name']}\0{kind}"
    if argument["mode"] == "v":
        return f"VARIADIC\0{text}"
    return text if argument["default"] is None else f"[{text}]"


def entry(member: Row) -> str:
    inputs = [parameter(one) for one in member["arguments"] or [] if one["mode"] in "ibv"]
    remarks = (["procedure"] if member["kind"] == "p" else []) + member["purposes"]
    remark = f" ({', '.join(remarks)})" if remarks else ""
    sentence = member["comment"].partition(". ")[0]
    return wrapped(f"- `{member['name']}({', '.join(inputs)})`{remark}. {sentence}.", indent="  ")


def functions(members: list[Row]) -> str:
    placed = {name for words in (*TASKS.values(), FOR_LIBRARIES) for name in names(words)}
    assert placed == {member["name"] for member in members}, "each function needs a place in TASKS"
    text = ""
    for heading, words in TASKS.items():
        chosen = [member for name in names(words) for member in members if member["name"] == name]
        text += f"### {heading}\n\n{''.join(map(entry, chosen))}\n"
    others = f"[Libraries](protocol.md) also call {listed(names(FOR_LIBRARIES))}."
    return text + wrapped(f'{others} Do not call a function whose comment begins with "Internal".')


def shown_default(value: str) -> str:
    return f"`{value}`" if value else "empty"


def settings(conninfo: str) -> str:
    lines = [
        f"| `{setting['name']}` | {shown_default(setting['default'])} | {setting['meaning']} |\n"
        for setting in rows(conninfo, SETTINGS)
    ]
    return "| Setting | Default | Meaning |\n| --- | --- | --- |\n" + "".join(lines)


def write(folder: str, page: str, **parts: str) -> None:
    """Writes the page into the folder, with each part between its two comments."""
    text = pathlib.Path("docs", page).read_text(encoding="utf-8")
    for name, part in parts.items():
        found = re.search(f"<!-- {name} -->\n(.*?)<!-- end -->", text, flags=re.S)
        assert found, f"docs/{page} has no part {name}"
        text = f"{text[: found.start(1)]}\n{part}\n{text[found.end(1) :]}"
    pathlib.Path(folder, page).write_text(text, encoding="utf-8")


def main(conninfo: str, folder: str) -> None:
    members = rows(conninfo, MEMBERS)
    write(folder, "sql.md", functions=functions(members), settings=settings(conninfo))


main(*sys.argv[1:])
