#!/usr/bin/env python3
"""Fills the generated parts of docs/sql.md and docs/configuration.md from the catalogs.

Called by docs/generate/run.sh: reference.py CONNINFO FOLDER
The database holds the extension and the migrations.
"""
import json
import os
import pathlib
import re
import subprocess
import sys
import textwrap
from typing import Any, Iterable

Row = dict[str, Any]

# The heading of each task, and its functions without their prefix.
TASKS = {
    "Run an operation once": "begin complete save_final",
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
OTHERS = {
    "Libraries call these, as [the protocol](protocol.md) describes": (
        "mark has_deferrable check_statement check_deferred"
    ),
}

MEMBERS = """
  SELECT p.proname AS name, p.prokind AS kind, pg_get_function_result(p.oid) AS result,
    obj_description(p.oid, 'pg_proc') AS comment,
    (SELECT json_agg(json_build_object('name', p.proargnames[n],
        'mode', coalesce(p.proargmodes[n], 'i'), 'type', format_type(t, NULL),
        'default', pg_get_function_arg_default(p.oid, n::integer)) ORDER BY n)
      FROM unnest(coalesce(p.proallargtypes, p.proargtypes::oid[])) WITH ORDINALITY AS a (t, n))
      AS arguments,
    (SELECT json_agg(coalesce(r.rolname, 'PUBLIC') ORDER BY r.rolname)
      FROM aclexplode(p.proacl) AS x LEFT JOIN pg_roles AS r ON r.oid = x.grantee
      WHERE x.grantee <> p.proowner) AS grantees
  FROM pg_depend AS d
  JOIN pg_extension AS e ON e.oid = d.refobjid AND e.extname = 'pg_idempotency'
  JOIN pg_proc AS p ON p.oid = d.objid
  WHERE d.classid = 'pg_proc'::regclass AND d.refclassid = 'pg_extension'::regclass
    AND d.deptype = 'e'
    AND NOT starts_with(obj_description(p.oid, 'pg_proc'), 'Internal')
  ORDER BY p.oid"""
COLUMNS = """
  SELECT attname AS name, format_type(atttypid, atttypmod) AS type
  FROM pg_attribute
  WHERE attrelid = 'public.%s'::regclass AND attnum > 0 AND NOT attisdropped
  ORDER BY attnum"""
KEYS = """
  SELECT pg_get_constraintdef(oid) AS definition
  FROM pg_constraint
  WHERE conrelid = 'public.%s'::regclass AND contype IN ('f', 'p')
  ORDER BY contype DESC"""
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


def paragraph(text: str) -> str:
    """Wraps the text, but keeps each piece of code on one line."""
    joined = re.sub("`[^`]*`", lambda code: code[0].replace(" ", "\0"), text)
    wrapped = textwrap.fill(joined, 100, break_on_hyphens=False, break_long_words=False)
    return wrapped.replace("\0", " ") + "\n\n"


def names(words: str) -> list[str]:
    return [f"idempotency_{word}" for word in words.split()]


def listed(items: Iterable[str]) -> str:
    return ", ".join(f"`{item}`" for item in items)


def declaration(beginning: str, parts: list[str]) -> str:
    """A list in parentheses, in lines that fit on a screen. A part stays on one line."""
    joined = ", ".join(part.replace(" ", "\0") for part in parts)
    text = f"{beginning}({joined})".replace("timestamp\0with\0time\0zone", "timestamptz")
    return textwrap.fill(text, 88, subsequent_indent="    ").replace("\0", " ")


def parameter(argument: Row) -> str:
    text = f"{argument['name']} {argument['type']}"
    if argument["mode"] == "v":
        return f"VARIADIC {text}"
    if argument["default"] is None:
        return text
    default = argument["default"].split("::")[0]
    return f"[{text}]" if default == "NULL" else f"{text} DEFAULT {default}"


def signature(member: Row) -> str:
    arguments = member["arguments"] or []
    inputs = [parameter(argument) for argument in arguments if argument["mode"] in "ibv"]
    outputs = [parameter(argument) for argument in arguments if argument["mode"] in "otb"]
    if member["kind"] == "p":
        return declaration(f"CALL {member['name']}", inputs)
    result = declaration("  -> ", outputs) if len(outputs) > 1 else f"  -> {member['result']}"
    return f"{declaration(member['name'], inputs)}\n{result}"


def description(comment: str) -> str:
    """A comment with its example as code, or with a link to the file that has the example."""
    text, example = comment.split(" Example: ")
    if not example.startswith("see "):
        return f"{text} Example: `{example}`"
    file = example.removeprefix("see ").removesuffix(".")
    return f"{text} See the [example]({os.path.relpath(file, 'docs')})."


def function(name: str, members: list[Row]) -> str:
    """All functions of this name."""
    overloads = [member for member in members if member["name"] == name]
    signatures = "\n".join(map(signature, overloads))
    comments = [description(member["comment"]) for member in overloads]
    roles = [role for role in overloads[0]["grantees"] if role != "PUBLIC"]
    comments[-1] += f" Role: {listed(roles)}." if roles else ""
    return f"### {name}\n\n```text\n{signatures}\n```\n\n" + "".join(map(paragraph, comments))


def functions(members: list[Row]) -> str:
    placed = {name for words in (*TASKS.values(), *OTHERS.values()) for name in names(words)}
    assert placed == {m["name"] for m in members}, "each function needs a place in TASKS or OTHERS"
    text = ""
    for heading, words in TASKS.items():
        text += f"## {heading}\n\n" + "".join(function(name, members) for name in names(words))
    text += "## Other functions\n\nIn psql, `\\df+ idempotency_*` describes each of them.\n\n"
    for sentence, words in OTHERS.items():
        text += paragraph(f"{sentence}: {listed(names(words))}.")
    return text + paragraph('Do not call a function whose comment begins with "Internal".')


def relation(conninfo: str, name: str) -> str:
    columns = [f"{column['name']} {column['type']}" for column in rows(conninfo, COLUMNS % name)]
    keys = [key["definition"] for key in rows(conninfo, KEYS % name)]
    return f"```text\n{declaration(name, columns + keys)}\n```\n\n"


def tables(conninfo: str) -> str:
    view = "idempotency_waiting"
    (about,) = rows(conninfo, f"SELECT obj_description('public.{view}'::regclass) AS comment")
    return (
        relation(conninfo, "idempotency_keys")
        + relation(conninfo, view)
        + paragraph(f"`{view}` is a view. {about['comment']}")
    )


def shown_default(value: str) -> str:
    return f"`{value}`" if value else "empty"


def settings(conninfo: str) -> str:
    lines = [
        f"| `{setting['name']}` | {shown_default(setting['default'])} | {setting['meaning']} |\n"
        for setting in rows(conninfo, SETTINGS)
    ]
    return "| Setting | Default | Meaning |\n| --- | --- | --- |\n" + "".join(lines) + "\n"


def write(folder: str, page: str, **parts: str) -> None:
    """Writes the page into the folder, with each part between its two comments."""
    text = pathlib.Path("docs", page).read_text(encoding="utf-8")
    for name, part in parts.items():
        found = re.search(f"<!-- {name} -->\n(.*?)<!-- end -->", text, flags=re.S)
        assert found, f"docs/{page} has no part {name}"
        text = f"{text[: found.start(1)]}\n{part}{text[found.end(1) :]}"
    pathlib.Path(folder, page).write_text(text, encoding="utf-8")


def main(conninfo: str, folder: str) -> None:
    write(folder, "sql.md", functions=functions(rows(conninfo, MEMBERS)), tables=tables(conninfo))
    write(folder, "configuration.md", settings=settings(conninfo))


main(*sys.argv[1:])
