"""Canonical JSON (RFC 8785). It does not rely on recursion, as a body can nest 1,000 levels."""

import contextlib
import json
import math
import re
from collections.abc import Sequence
from typing import Any, NoReturn

MAX_DEPTH = 1000
EXACT_DIGITS = 15  # a double holds each integer of this length
DIGITS_AS_ZEROS = bytes.maketrans(b"123456789", b"000000000")
LONG_NUMBER = b"0" * (EXACT_DIGITS + 1)
SPACE = re.compile(r"[ \t\n\r]*")
CLOSERS = {"[": "]", "{": "}"}
LITERALS = {None: "null", True: "true", False: "false"}


def canonical(document: bytes, ignored: Sequence[Sequence[str]] = ()) -> bytes | None:
    """Returns None if there is no canonical form. ignored has the steps of JSON Pointers."""
    is_plain = _is_plain(document)
    try:
        value = _read(document.decode(), PLAIN_DECODER if is_plain else DECODER)
        text = _write(value)  # an ignored member has to be valid too
    except ValueError:
        return None
    if is_plain and text.count(b":") != document.count(b":"):
        return None  # PLAIN_DECODER has dropped a duplicate member, and its colon with it
    for steps in ignored:
        _remove(value, steps)
    return _write(value) if ignored else text


def canonical_rows(document: bytes) -> bytes | None:
    """Like canonical(), for valid JSON that is an array of arrays, but in much less memory.

    After one emoji, Python needs four bytes for each character of a text, so 24 for an escape. We
    avoid that by passing the UTF-8 of each string through ENCODER as Latin-1.
    """
    rows = json.loads(document)
    if not all(item is None or isinstance(item, str) for row in rows for item in row):
        return canonical(document)
    try:
        rows = [[item and item.encode().decode("latin-1") for item in row] for row in rows]
    except UnicodeEncodeError:  # a lone surrogate
        return None
    return ENCODER.encode(rows).encode("latin-1")


def _is_plain(document: bytes) -> bool:
    """Whether we can spare the calls into Python that DECODER makes for each integer and object.

    A long integer has to be rounded, and an escaped colon would spoil the count of colons.
    """
    return LONG_NUMBER not in document.translate(DIGITS_AS_ZEROS) and rb"\u003" not in document


def _object_of(members: list[tuple[str, Any]]) -> dict[str, Any]:
    value = dict(members)
    if len(value) != len(members):
        raise ValueError("duplicate member")
    return value


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not JSON")


class _SmallNumber:
    """A number that Python and RFC 8785 write in different ways, such as 1e-07."""

    def __init__(self, text: str) -> None:
        self.text = text


def _number_of(source: str) -> int | float | _SmallNumber:
    """Returns a value that ENCODER writes in the canonical form, or else refuses."""
    value = float(source)
    if 1e-4 <= abs(value) < 1e15 and not value.is_integer():
        return value
    text = _number(value)
    if text.lstrip("-").isdigit():
        return int(text)
    return value if text == repr(value) else _SmallNumber(text)


def _integer_of(source: str) -> int | float | _SmallNumber:
    return int(source) if len(source) <= EXACT_DIGITS else _number_of(source)


DECODER = json.JSONDecoder(
    object_pairs_hook=_object_of,
    parse_int=_integer_of,
    parse_float=_number_of,
    parse_constant=_refuse_constant,
)
PLAIN_DECODER = json.JSONDecoder(parse_float=_number_of, parse_constant=_refuse_constant)
ENCODER = json.JSONEncoder(
    ensure_ascii=False, check_circular=False, sort_keys=True, separators=(",", ":")
)


def _read(text: str, decoder: json.JSONDecoder) -> Any:
    try:
        return decoder.decode(text)
    except RecursionError:
        return _DeepReader(text).read()


class _DeepReader:
    """Reads arrays and objects with a stack of its own, and leaves other values to DECODER."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._position = 0

    def read(self) -> Any:
        outermost: list[Any] = []
        stack: list[Any] = [outermost]
        while True:
            value = self._read_into(stack[-1])
            if isinstance(value, (list, dict)):
                stack.append(value)
                if len(stack) > MAX_DEPTH + 1:
                    raise ValueError("too deep")
                if self._peek() not in ("]", "}"):
                    continue
            while len(stack) > 1 and self._take("]" if isinstance(stack[-1], list) else "}"):
                stack.pop()
            if len(stack) == 1 and self._peek() == "":
                return outermost[0]
            if len(stack) == 1 or not self._take(","):
                raise ValueError("unexpected text")

    def _read_into(self, container: Any) -> Any:
        if isinstance(container, list):
            container.append(self._read_start())
            return container[-1]
        name = self._read_start()
        if not isinstance(name, str) or name in container or not self._take(":"):
            raise ValueError("wrong member")
        container[name] = self._read_start()
        return container[name]

    def _read_start(self) -> Any:
        """An array or an object is still empty."""
        if self._take("["):
            return []
        if self._take("{"):
            return {}
        value, self._position = DECODER.raw_decode(self._text, self._position)
        return value

    def _peek(self) -> str:
        space = SPACE.match(self._text, self._position)
        self._position = space.end() if space else self._position
        return self._text[self._position : self._position + 1]

    def _take(self, character: str) -> bool:
        is_there = self._peek() == character
        self._position += is_there
        return is_there


def _write(document: Any) -> bytes:
    """A lone surrogate raises a ValueError."""
    with contextlib.suppress(TypeError, RecursionError):
        text = ENCODER.encode(document).encode()  # it is written in C
        if _clearly_suits_encoder(text) or _suits_encoder(document):
            return text
    return _write_each_value(document).encode()


def _clearly_suits_encoder(text: bytes) -> bool:
    """Spares most documents the walk of _suits_encoder, by a look at what ENCODER has written.

    The order of UTF-16 differs only if a name has a character from U+E000 to U+FFFF, whose first
    byte in UTF-8 is EE or EF.
    """
    is_in_order = b"\xee" not in text and b"\xef" not in text
    return is_in_order and text.count(b"[") + text.count(b"{") <= MAX_DEPTH


def _suits_encoder(document: Any) -> bool:
    """It has no limit for the depth, and sorts names by code point, where we need UTF-16."""
    names: set[str] = set()
    level = [document]
    for _ in range(MAX_DEPTH):
        children: list[Any] = []
        for value in level:
            if type(value) is dict:
                names.update(value)
                children += value.values()
            elif type(value) is list:
                children += value
        if not children:
            return max("".join(names), default="") <= "\uffff"
        level = children
    return False


def _write_each_value(document: Any) -> str:
    pieces: list[str] = []
    # The text that comes before a value, the value, and the number of levels around it. After
    # the last value of a level, an entry without a depth has its bracket.
    stack: list[tuple[str, Any, int | None]] = [("", document, 0)]
    while stack:
        before, value, depth = stack.pop()
        pieces.append(before)
        if depth is None:
            continue
        if not isinstance(value, (list, dict)):
            pieces.append(_scalar(value))
            continue
        if depth == MAX_DEPTH:
            raise ValueError("too deep")
        opener = "[" if isinstance(value, list) else "{"
        pieces.append(opener)
        stack.append((CLOSERS[opener], None, None))
        stack += [(label, child, depth + 1) for label, child in reversed(_children_of(value))]
    return "".join(pieces)


def _children_of(value: list[Any] | dict[str, Any]) -> list[tuple[str, Any]]:
    if isinstance(value, list):
        children = [("", element) for element in value]
    else:
        names = sorted(value, key=lambda name: name.encode("utf-16-be"))
        children = [(f"{ENCODER.encode(name)}:", value[name]) for name in names]
    return children[:1] + [(f",{label}", child) for label, child in children[1:]]


def _scalar(value: str | int | float | _SmallNumber | None) -> str:
    if isinstance(value, str):
        return ENCODER.encode(value)
    if value is None or isinstance(value, bool):
        return LITERALS[value]
    return value.text if isinstance(value, _SmallNumber) else repr(value)


def _number(value: float) -> str:
    """ECMAScript has the same shortest digits as repr, and other limits for an exponent."""
    if math.isinf(value):
        raise ValueError("beyond a double")
    if value == 0:
        return "0"
    if "e" not in repr(value):
        return repr(value)[:-2] if value.is_integer() else repr(value)
    sign = "-" if value < 0 else ""
    mantissa, _, power = repr(abs(value)).partition("e")
    digits, exponent = mantissa.replace(".", ""), int(power)
    if 0 < exponent < 21:
        return sign + digits.ljust(exponent + 1, "0")
    if -7 < exponent < 0:
        return f"{sign}0.{'0' * (-exponent - 1)}{digits}"
    return f"{sign}{mantissa}e{exponent:+}"


def _remove(document: Any, steps: Sequence[str]) -> None:
    """A pointer removes members of objects, never elements of arrays."""
    parents = [document]
    for step in steps[:-1]:
        parents = [child for parent in parents for child in _matches(parent, step)]
    for parent in parents:
        if isinstance(parent, dict):
            parent.pop(steps[-1], None)


def _matches(parent: Any, step: str) -> list[Any]:
    if isinstance(parent, list):
        return [child for index, child in enumerate(parent) if step in ("*", str(index))]
    if isinstance(parent, dict):
        return [child for name, child in parent.items() if step in ("*", name)]
    return []
