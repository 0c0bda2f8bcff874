"""The limits that the option max_body_values scales.

A parsed value takes hundreds of bytes, so a limit on the size of a body does not bound the memory.
"""

import dataclasses

from pg_idempotency._fingerprint import bodies

MAX_BODY_VALUES = 100_000
# With this many values, the other limits are PARSED_MAX and the two below.
FULL_SCALE = 3_000_000
FORM_FIELDS = 300_000
PART_HEADERS = 4 * 2**20  # bytes


class BeyondLimit(bodies.TooLarge):
    def __init__(self, limit: str) -> None:
        super().__init__(f"A request with an Idempotency-Key can have at most {limit}.")
        self.limit = limit


@dataclasses.dataclass(frozen=True)
class Limits:
    """Raises ValueError if the option is invalid. Each check raises BeyondLimit."""

    values: int = MAX_BODY_VALUES

    def __post_init__(self) -> None:
        if isinstance(self.values, bool) or not isinstance(self.values, int) or self.values < 1:
            raise ValueError(f"max_body_values must be a positive integer, not {self.values!r}.")

    @property
    def fields(self) -> int:
        return FORM_FIELDS * self.values // FULL_SCALE

    @property
    def header_bytes(self) -> int:
        return PART_HEADERS * self.values // FULL_SCALE

    @property
    def text_bytes(self) -> int:
        return min(bodies.PARSED_MAX, bodies.PARSED_MAX * self.values // FULL_SCALE)

    def check_json(self, values: int, size: int) -> None:
        _check(values, self.values, "names and values of JSON")
        _check(size, self.text_bytes, "bytes of JSON")

    def check_urlencoded(self, fields: int, escapes: int) -> None:
        _check(fields, self.fields, "form fields")
        _check(escapes, self.values, "escapes in a form")

    def check_headers(self, size: int) -> None:
        _check(size, self.header_bytes, "bytes of part headers")

    def check_text(self, size: int) -> None:
        _check(size, self.text_bytes, "bytes of text in a form")


def _check(count: int, limit: int, what: str) -> None:
    if count > limit:
        raise BeyondLimit(f"{limit} {what}")
