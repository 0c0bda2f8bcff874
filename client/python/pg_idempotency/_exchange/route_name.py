"""The name of a route in the log, as a pattern that can be copied into the option routes."""

import dataclasses
import itertools
import re
from collections.abc import Iterator, Mapping

from pg_idempotency._base.log import warn_once
from pg_idempotency._exchange.routes import INNER_PLACEHOLDER, Pattern

# The parts of a template, which can be a regular expression. Only a bare slash ends a segment.
ESCAPE, CLASS, PARAMETER = r"\\.", r"\[(?:\\.|[^]\\])*\]", r"<[^<>]*>|\{[^{}]*\}"
TOKENS = re.compile(rf"{ESCAPE}|{CLASS}|{PARAMETER}|/\??|.", re.DOTALL)
TAKES_SLASHES = re.compile(r"<path:|:path\}|(?<!\\)\.[*+]")
GROUP = re.compile(rf"\((?:\?P<(\w+)>)?(?:{ESCAPE}|{CLASS}|[^()]|\([^()]*\))*\)")
ANCHOR = re.compile(r"\A\^|(\$|\\Z)\Z")
RESERVED = re.compile(r"[\s?#*%]")
ID = re.compile(r"[0-9]|.{20}", re.DOTALL)  # a segment that the log shows as *
# A catch-all route cannot tell us where a path has a token, so the log shows only words.
BETWEEN_WORDS = re.compile(r"[-_.]")
VERSION = re.compile(r"v[0-9]{1,2}")
WORD_MAX = 15  # letters
SECRET_PARAMETER = re.compile(r"token|secret|key|code", re.IGNORECASE)
PAGE_MAX = 200  # characters


@dataclasses.dataclass(frozen=True)
class RouteName:
    """Few requests log anything, so only str() works the name out."""

    method: str
    template: str  # as the framework has it, such as /orders/<int:id>
    path: str  # of a request that the template has matched, decoded

    def __str__(self) -> str:
        return f"{self.method} /{'/'.join(self._segments())}"

    @property
    def page(self) -> str | None:
        """The path without its ids and tokens, if the pattern has no fixed segment. Else None."""
        patterns = list(self._segments())
        if not all(one in ("*", "**") or INNER_PLACEHOLDER.search(one) for one in patterns):
            return None
        segments = [one for one in self.path.split("/") if one]
        shown = [
            segment if _is_words(segment) and not SECRET_PARAMETER.search(pattern) else "*"
            for segment, pattern in itertools.zip_longest(segments, patterns, fillvalue="")
            if segment
        ]
        return None if shown == patterns else f"/{'/'.join(shown)}"[:PAGE_MAX]

    def warn_once(self, text: str) -> None:
        """For a request that has no RequestLog, because it has never met the package."""
        warn_once(str(self), text, self.page)

    def _segments(self) -> Iterator[str]:
        parts, actual = _split(self.template), [one for one in self.path.split("/") if one]
        is_aligned = len(parts) == len(actual) or any(map(TAKES_SLASHES.search, parts))
        for part, segment in zip(parts, actual):
            pattern = _pattern_for(part, segment)
            is_literal = pattern == _escaped(segment)
            if TAKES_SLASHES.search(part) or not (is_aligned or is_literal):
                yield "**"
                return
            yield pattern
        if len(parts) != len(actual):
            yield "**"


def template_of(path: str, parameters: Mapping[str, object], has_other_ids: bool = True) -> str:
    """For a path whose template we cannot see. With its ids, each request would get a line.

    The parameters are those that the framework has found in the path. Pass
    has_other_ids=False if it has routed the whole path, because the other segments are then fixed.
    """
    names = {str(value): f"{{{name}}}" for name, value in parameters.items()}
    for value in names:
        if "/" in value and path.endswith(value):
            path = path[: -len(value)] + "{rest:path}"
    return "/".join(
        names.get(segment, "*" if has_other_ids and ID.search(segment) else segment)
        for segment in path.split("/")
        if segment
    )


def _is_words(segment: str) -> bool:
    """Such as contact-us, Contact or v2. A random text has digits, signs or capitals within it."""
    return bool(VERSION.fullmatch(segment)) or all(
        word.isalpha() and len(word) <= WORD_MAX and word[1:] == word[1:].lower()
        for word in BETWEEN_WORDS.split(segment)
    )


def _split(template: str) -> list[str]:
    parts, depth = [""], 0
    for token in TOKENS.findall(template):
        depth += {"(": 1, ")": -1}.get(token, 0)
        if token in ("/", "/?", r"\/") and depth <= 0:
            parts.append("")
        else:
            parts[-1] += token
    return [part for part in parts if ANCHOR.sub("", part)]


def _pattern_for(part: str, segment: str) -> str:
    """The first spelling of a part of the template that matches the segment of the path."""
    if part == segment and part != "*":
        return _escaped(segment)
    without_groups = GROUP.sub(lambda group: f"<{group[1] or 'value'}>", ANCHOR.sub("", part))
    without_arguments = re.sub(r"<\w+\(.*?\):", "<", part)  # of a converter of Flask
    for spelling in without_arguments, re.sub(r"\\(\W)", r"\1", without_groups):
        if _matches(spelling, segment):
            return spelling
    return "*"


def _matches(spelling: str, segment: str) -> bool:
    try:
        return Pattern(f"/{spelling}").matches("POST", [segment.lower()])
    except ValueError:
        return False


def _escaped(segment: str) -> str:
    return RESERVED.sub(
        lambda found: "".join(f"%{byte:02X}" for byte in found[0].encode()), segment
    )
