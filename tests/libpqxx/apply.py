#!/usr/bin/env python3
"""Applies a diff without line numbers to a file. Usage: apply.py DIFF FILE

Lines that begin with @@ separate the changes. The old text of each has to occur exactly once.
"""

import re
import sys
from pathlib import Path

diff, target = Path(sys.argv[1]), Path(sys.argv[2])
text = target.read_text()
for change in re.split(r"^@@.*\n", diff.read_text(), flags=re.MULTILINE):
    lines = change.splitlines(keepends=True)
    old = "".join(line[1:] for line in lines if not line.startswith("+"))
    new = "".join(line[1:] for line in lines if not line.startswith("-"))
    if text.count(old) != 1:
        sys.exit(f"{target} does not have this text exactly once:\n{old}")
    text = text.replace(old, new)
target.write_text(text)
