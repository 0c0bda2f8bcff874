"""Keeps the digits that canonical JSON rounds away.

Otherwise 1790000000000000001 and 1790000000000000002 would have the same fingerprint.
"""

import re

SAFE_DIGITS = 15
MARKER = "ff494b4e"
MANTISSAS_AS_ZEROS = bytes.maketrans(b"123456789.", b"0" * 10)
# It also matches inside a string, but never in an exponent or from the middle of a number.
MAY_BE_LONG = re.compile(rb'(?<![0-9.eE+"-])-?[0-9.]{16,}+(?:[eE][+-]?[0-9]++)?')


def quote(document: bytes) -> bytes | None:
    """Replaces each long number of valid JSON with a string of its significant digits.

    A number is long if it has more than 15 of those, and loses some as a double. Returns None if
    the document has no such number.
    """
    if b"0" * (SAFE_DIGITS + 1) not in document.translate(MANTISSAS_AS_ZEROS):
        return None
    without_escapes = document.replace(b"\\\\", b"__").replace(b'\\"', b"__")
    quoted = bytearray()
    quotes = counted = copied = 0
    for number in MAY_BE_LONG.finditer(without_escapes):
        quotes += without_escapes.count(b'"', counted, number.start())
        counted = number.end()
        if quotes % 2 == 0 and (digits := _digits_if_long(number[0])):
            quoted += b'%b"%b"' % (document[copied : number.start()], digits)
            copied = number.end()
    return bytes(quoted) + document[copied:] if quoted else None


def join(rounded: str, exact: str) -> str:
    """Returns the fingerprint, from the hashes of a request before and after quote()."""
    return rounded[:32] + MARKER + exact[40:]


def _digits_if_long(number: bytes) -> bytes | None:
    digits = _significant_digits(number)
    rounded = _significant_digits(repr(float(number)).encode())
    return digits if len(digits) > SAFE_DIGITS and digits != rounded else None


def _significant_digits(number: bytes) -> bytes:
    return number.lower().partition(b"e")[0].replace(b".", b"").strip(b"-0")
