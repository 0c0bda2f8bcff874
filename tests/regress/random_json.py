"""Compares the extension's JSON reader with jsonb_in and jsonb_out, byte for byte.

idempotency_jsonb must give the value or the error of a cast, and idempotency_close must store and
return what the cast gives, as must a replay. The documents are generated, and a quarter of them is
damaged.
Usage, with libpq's variables: random_json.py [DOCUMENTS [SEED]]
"""

import collections
import itertools
import json
import random
import sys
from collections.abc import Iterator

import psycopg

PIECES = [
    *("a", "b", "id", "version", "é", " ", "\x7f", "/", "fifteen letters"),
    *(r"\"", r"\\", r"\/", r"\n", r"\b", r"\f", r"\r", r"\t", r"\u00e9", r"\u0041", r"\u007f"),
]
# LATIN1 lacks these.
WIDE_PIECES = ["😀", r"\u20AC", r"\ud83d\ude00", r"\uffff"]
ODD_PIECES = [
    *(r"\u0000", r"\u001f", r"\u0022", r"\u005c", r"\ud83d", r"\ude00", r"\ud83d\u0041"),
    *(r"\x", "\t", r"\u12", r"\u+123", r"\u-123", r"\u20AC"),
]
NUMBERS = [
    *("0", "1", "-1", "10000", "1999", "0.10", "-0.5", "-0.05", "100.000", "0.000", "1" * 39),
    *(str(2**63 - 1), str(-(2**63)), str(2**63)),
]
ODD_NUMBERS = [
    *("-0", "-0.0", "1e3", "1E-2", "01", "-01", "1.", ".5", "-", "+1", "1" * 64, "1.2.3"),
    *("0x10", "1_000", "truex", "nul", "NaN"),
]

# The limits of extension/json/json_reader.cpp, beyond which jsonb_in takes over.
SIZE_MAX = 1 << 20
DEPTH_MAX = 64
# In a container, every 32nd entry holds an offset in place of a length. A member has two entries.
WIDTHS = [15, 16, 17, 31, 32, 33, 64, 65, 100]

COMPARE_WITH_CAST = """
CREATE FUNCTION pg_temp.convert(document text, is_cast boolean, OUT value jsonb, OUT error text[])
LANGUAGE plpgsql AS $$
DECLARE
  detail text;
  hint text;
BEGIN
  value := CASE WHEN is_cast THEN document::jsonb ELSE idempotency_jsonb(document) END;
EXCEPTION WHEN OTHERS THEN
  GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
  error := ARRAY[SQLSTATE, SQLERRM, detail, hint];
END $$;

-- The operator *= compares bytes, whereas = finds 1.0 equal to 1.00.
CREATE FUNCTION pg_temp.compare_with_cast(document text) RETURNS text LANGUAGE sql AS $$
  SELECT CASE
    WHEN ours *<> theirs THEN 'wrong'
    WHEN ours.error IS NULL THEN 'value'
    ELSE 'error'
  END
  FROM pg_temp.convert(document, false) AS ours, pg_temp.convert(document, true) AS theirs
$$"""

COMPARE_STORED = """
CREATE FUNCTION pg_temp.compare_stored(document text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  expected jsonb;
  request jsonb := jsonb_build_object(
    'user', '00000000-0000-7000-8000-0000000000aa', 'action', 'a', 'fingerprint', repeat('a', 64),
    'key', overlay(gen_random_uuid()::text PLACING '7' FROM 15));
  claim json;
  sent bytea;
  replayed bytea;
  stored idempotency_keys;
BEGIN
  BEGIN
    expected := document::jsonb;
  EXCEPTION WHEN data_exception OR feature_not_supported THEN
  END;
  claim := (idempotency_open(request)).claim;
  sent := (idempotency_close(claim, '{"status": 200}', convert_to(document, 'UTF8'))).body;
  replayed := (idempotency_open(request)).body;
  DELETE FROM idempotency_keys
  WHERE principal_id = (claim ->> 'principal_id')::uuid AND key = (claim ->> 'key')::uuid
  RETURNING * INTO stored;
  RETURN CASE
    WHEN expected IS NULL AND coalesce(stored.response_body ->> 'body', '') = document THEN 'text'
    WHEN ROW(stored.response_body)::record *= ROW(expected)::record
      AND sent = convert_to(expected::text, 'UTF8') AND replayed = sent THEN 'jsonb'
    ELSE 'wrong'
  END;
END $$"""


class Documents:
    def __init__(self, seed: int, pieces: list[str]) -> None:
        self.random = random.Random(seed)
        self.pieces = pieces

    def sometimes(self, share: float) -> bool:
        return self.random.random() < share

    def spaced(self, text: str) -> str:
        before, after = self.random.choices(["", "", "", " ", "\n\t ", "\r", " " * 20], k=2)
        return before + text + after

    def string(self) -> str:
        count = self.random.choice([0, 1, 2, 3, 4, 9])
        lists = [ODD_PIECES if self.sometimes(0.004) else self.pieces for _ in range(count)]
        return '"' + "".join(self.random.choice(pieces) for pieces in lists) + '"'

    def digits(self) -> str:
        """Often with runs of zeros, which numeric omits at both ends."""
        alphabet = self.random.choice(["0123456789", "0000007"])
        return "".join(self.random.choices(alphabet, k=self.random.randint(1, 19)))

    def decimal(self) -> str:
        number = str(int(self.digits())) + self.random.choice(["", f".{self.digits()}"])
        return f"-{number}" if float(number) and self.sometimes(0.3) else number

    def scalar(self) -> str:
        number = self.random.choice(ODD_NUMBERS if self.sometimes(0.03) else NUMBERS)
        return self.random.choice([self.string(), number, self.decimal(), "true", "false", "null"])

    def wide_container(self) -> str:
        """It avoids what is unusual, or else jsonb_in would read nearly all that are this wide."""
        count = self.random.choice(WIDTHS)
        values = [
            self.random.choice([self.decimal(), f'"{self.digits()}"', "null", "[]", "{}", '["a"]'])
            for _ in range(count)
        ]
        if self.sometimes(0.4):
            return f"[{','.join(values)}]"
        prefix = self.random.choice(["", "é", "four", "five_", "n" * 300])
        names = self.random.sample([*range(200), "é", "z", "éa", "aé"], count)
        return "{" + ",".join(f'"{prefix}{n}":{value}' for n, value in zip(names, values)) + "}"

    def value(self, depth: int) -> str:
        if self.sometimes(0.04 if depth else 0.15):
            return self.wide_container()
        if depth == 4 or self.sometimes(0.6 if depth else 0.05):
            return self.spaced(self.scalar())
        count = self.random.choice([0, 1, 2, 3, 5, 5 if depth else 30])
        values = [self.value(depth + 1) for _ in range(count)]
        if self.sometimes(0.4):
            return self.spaced(f"[{self.spaced(','.join(values))}]")
        members = [f"{self.spaced(self.string())}:{value}" for value in values]
        return self.spaced("{" + self.spaced(",".join(members)) + "}")

    def document(self) -> str:
        text = self.value(0)
        if self.sometimes(0.75):
            return text
        at = self.random.randrange(1, len(text) + 1)
        depth = self.random.randint(DEPTH_MAX - 4, DEPTH_MAX + 4)
        return self.random.choice(
            [
                text[:at],
                text[:at] + text[at + 1 :],
                text[:at] + self.random.choice('{}[],:"\\ 0') + text[at:],
                "[" * depth + text + "]" * depth,
            ]
        )


def filled(start: str, item: str, end: str, size: int) -> str:
    """Repeats the item as often as fits, and pads the document to the size."""
    count = (size - len(start) - len(end) + 1) // (len(item) + 1)
    return (start + ",".join([item] * count) + end).ljust(size)


def extreme_documents() -> Iterator[str]:
    """These fill the reader's buffers furthest, or lie on either side of one of its limits."""
    yield from ("", " ", "[]", "{}", "[", "]", "[}", "{]", "[,]", "[1,]", '{"a":1,}', "[]]", "[],")
    for zeros in range(60, 66):
        yield from (f"[1{'0' * zeros}]", f"[-0.{'0' * zeros}1]", f"[0.{'0' * zeros}]")
    yield from (f"[{'9' * 31}.{'9' * 32}]", f"[{'9' * 300}]", "[1e1000000]")
    for depth in (DEPTH_MAX - 1, DEPTH_MAX, DEPTH_MAX + 1):
        yield "[" * depth + "]" * depth
        yield '{"b":' * depth + "1" + ',"a":1}' * depth
        yield filled("[" * depth, "1", "]" * depth, 20_000)
    # A sanitizer sees the end only of a buffer above 8 kB, because palloc packs smaller ones.
    for size in range(9_000, 9_004):
        for item in ("1", "0", "1.1", "[]", "[1]", '""', '"a",1', '{"":1}', '{"b":1,"a":1}'):
            yield from (filled("[", item, "]", size), filled("[[", item, "]]", size))
        yield from (filled("[", "1", "", size), '["' + "a" * size, '["' + "a" * size + r"\u00")
    yield from (filled("[", "1", "]", size) for size in (SIZE_MAX, SIZE_MAX + 1))
    name = "n" * (SIZE_MAX // 2 - 10)
    yield from (f'{{"{name}b":1,"{name}{last}":2}}' for last in "abc")
    yield "{" + ",".join(f'"{number}":1' for number in range(70_000, 0, -1)) + "}"


def agrees(encoding: str, generator: Documents, count: int) -> bool:
    database = f"json_{encoding.lower()}"
    with psycopg.connect(dbname="postgres", autocommit=True) as connection:
        options = f"TEMPLATE template0 LOCALE 'C' ENCODING {encoding}"
        connection.execute(f"CREATE DATABASE {database} {options}".encode())
    with psycopg.connect(dbname=database, autocommit=True, client_encoding="UTF8") as connection:
        connection.execute("CREATE EXTENSION pg_idempotency; SELECT idempotency_install()")
        connection.execute(COMPARE_WITH_CAST)
        connection.execute(COMPARE_STORED)
        connection.execute("INSERT INTO principals VALUES ('00000000-0000-7000-8000-0000000000aa')")
        query = """
            SELECT left(document, 5000), pg_temp.compare_with_cast(document),
              pg_temp.compare_stored(document)
            FROM unnest(%s::text[]) AS document"""
        documents = [*extreme_documents(), *(generator.document() for _ in range(count))]
        counts: collections.Counter[str] = collections.Counter()
        for batch in itertools.batched(documents, 100, strict=False):
            for document, *verdicts in connection.execute(query, [list(batch)]):
                counts.update(verdicts)
                if "wrong" in verdicts:
                    print(verdicts, json.dumps(document))
    print(encoding, dict(counts))
    return set(counts) == {"value", "error", "jsonb", "text"}


def main(count: str = "2000", seed: str = "1") -> None:
    in_utf8 = agrees("UTF8", Documents(int(seed), PIECES + WIDE_PIECES), int(count))
    in_latin1 = agrees("LATIN1", Documents(int(seed), PIECES), int(count))
    sys.exit(not (in_utf8 and in_latin1))


if __name__ == "__main__":
    main(*sys.argv[1:])
