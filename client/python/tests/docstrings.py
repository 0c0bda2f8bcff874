"""Gives the tests the examples in the package's docstrings."""

import inspect
import re
import textwrap


def example_of(documented: object) -> str:
    """The only indented block in the docstring of a module or a function."""
    (block,) = re.findall(r"\n\n((?: {4}.*\n+)+)", f"{inspect.getdoc(documented)}\n")
    return textwrap.dedent(block)
