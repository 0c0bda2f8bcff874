#!/usr/bin/env python3
# Mutates the sample descriptions and gives them to idempotency-openapi, built with the sanitizers: it ends with 0, 1 or 2, in time.
# Called by tests/faults/sanitize.sh: tests/faults/fuzz/openapi.py TOOL [SECONDS, default 30] [SEED, default 1]
import os
import pathlib
import random
import re
import subprocess
import sys
import tempfile
import time

tool = sys.argv[1]
seconds = float(sys.argv[2]) if len(sys.argv) > 2 else 30
seed = int(sys.argv[3]) if len(sys.argv) > 3 else 1
folder = pathlib.Path(__file__).resolve().parents[2] / "tools/openapi"
samples = [p.read_bytes() for p in sorted((folder / "rules").iterdir()) if p.is_file() and p.suffix != ".expected"]
# Words that mean something to YAML or to the tool: what is put in at random seldom does.
words = [b"$ref: '#/paths'", b"$ref: '#'", b"$ref: './x.yaml#/a'", b"$ref: 'http://x/'", b"&a ", b"*a", b"<<: *a\n", b"!!binary ", b"null", b"~",
         b"{}", b"[]", b"? ", b": ", b"- ", b"\t", b"\x00", b"\xff", b"\xef\xbb\xbf", b"99999999999999999999", b"-1", b"1e999", b"required: [version]",
         b"Idempotency-Key", b"in: header", b"2XX", b"allOf:", b"oneOf:", b"x-body-limit: 1GB", b"x-authz-action: ''", b"...\n---\n"]
rng = random.Random(seed)
quick = os.environ | {"ASAN_OPTIONS": "exitcode=99:detect_leaks=0", "UBSAN_OPTIONS": "exitcode=99:print_stacktrace=1"}  # a tool that ends frees nothing


def mutated():
    data = rng.choice(samples)
    for _ in range(rng.choice([1, 1, 1, 2, 4])):
        at = rng.randrange(len(data) + 1)
        end = min(len(data), at + rng.choice([1, 4, 40, 400]))
        kind = rng.choice([0, 1, 2, 3, 4, 4, 4, 5, 6, 6, 6])
        lines = data.splitlines(keepends=True)
        if kind == 0:
            data = data[:at] + rng.choice(words) + data[at:]
        elif kind == 1:
            data = data[:at] + data[end:]
        elif kind == 2:
            data = data[:at] + data[at:end] * rng.choice([2, 3, 50]) + data[end:]
        elif kind == 3:
            data = data[:at] + bytes([rng.randrange(256)]) + data[at + 1:]
        elif kind == 4 and lines:  # a line moves, and with it what lies below
            line = lines.pop(rng.randrange(len(lines)))
            lines.insert(rng.randrange(len(lines) + 1), line if rng.random() < 0.8 else b"  " + line)
            data = b"".join(lines)
        elif kind == 5:
            other = rng.choice(samples)
            data = data[:at] + other[rng.randrange(len(other) + 1):]
        else:
            data = re.sub(rb": \S+", lambda m: b": " + rng.choice(words) if rng.random() < 0.02 else m.group(), data)
    return data


runs = 0
statuses = {0: 0, 1: 0, 2: 0}
end = time.monotonic() + seconds
with tempfile.TemporaryDirectory() as work:
    file = pathlib.Path(work, "input.yaml")
    while time.monotonic() < end:
        file.write_bytes(mutated())
        for arguments in (["lint"], ["operations", "--cpp"]):
            why = ""
            try:
                run = subprocess.run([tool, *arguments, str(file)], capture_output=True, env=quick, timeout=20, check=False)
                why = "" if run.returncode in statuses and b"Sanitizer" not in run.stderr and b"runtime error" not in run.stderr else \
                    f"exit status {run.returncode}\n{run.stderr.decode(errors='replace')}"
                statuses[run.returncode] = statuses.get(run.returncode, 0) + 1
            except subprocess.TimeoutExpired:
                why = "no end after 20 s"
            if why:
                kept = pathlib.Path(os.environ.get("TMPDIR", "/tmp"), "idempotency-openapi-input.yaml")
                kept.write_bytes(file.read_bytes())
                sys.exit(f"not ok openapi: {' '.join(arguments)} {kept}: {why}")
        runs += 1
if not (statuses[0] and statuses[1] and statuses[2]):
    sys.exit(f"not ok openapi: the mutations did not reach every end: {statuses}")
print(f"ok openapi: {runs} mutations in {seconds:.0f} s, ended with 0, 1, 2: {statuses[0]}, {statuses[1]}, {statuses[2]}")
