"""Compares what idempotency_close stores and returns with jsonb_in and jsonb_out, byte for byte.

The documents are generated, and a quarter of them is damaged.
Usage, with libpq's variables: random_json.py [DOCUMENTS [SEED]]
"""

import collections
import json
import random
import sys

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
    *("-0", "-0.0", "1e3", "1E-2", "01", "-01", "1.", ".5", "-", "+1", "1" * 60, "1.2.3"),
    *("0x10", "1_000", "truex", "nul", "NaN"),
]

COMPARE = """
CREATE FUNCTION pg_temp.compare(document text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  expected jsonb;
  claim json;
  sent bytea;
  stored idempotency_keys;
BEGIN
  BEGIN
    expected := document::jsonb;
  EXCEPTION WHEN data_exception OR feature_not_supported THEN
  END;
  claim := (idempotency_open(jsonb_build_object(
    'user', '00000000-0000-7000-8000-0000000000aa', 'action', 'a', 'fingerprint', repeat('a', 64),
    'key', overlay(gen_random_uuid()::text PLACING '7' FROM 15)))).claim;
  sent := (idempotency_close(claim, '{"status": 200}', convert_to(document, 'UTF8'))).body;
  DELETE FROM idempotency_keys
  WHERE principal_id = (claim ->> 'principal_id')::uuid AND key = (claim ->> 'key')::uuid
  RETURNING * INTO stored;
  RETURN CASE
    WHEN expected IS NULL AND stored.response_body ->> 'body' = document THEN 'text'
    WHEN ROW(stored.response_body)::record *= ROW(expected)::record
      AND sent = convert_to(expected::text, 'UTF8') THEN 'jsonb'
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

    def scalar(self) -> str:
        number = self.random.choice(ODD_NUMBERS if self.sometimes(0.03) else NUMBERS)
        integer = str(self.random.randint(-(10**12), 10**12))
        return self.random.choice([self.string(), number, integer, "true", "false", "null"])

    def value(self, depth: int) -> str:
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
        depth = self.random.randint(60, 68)
        return self.random.choice(
            [
                text[:at],
                text[:at] + text[at + 1 :],
                text[:at] + self.random.choice('{}[],:"\\ 0') + text[at:],
                "[" * depth + text + "]" * depth,
            ]
        )


def agrees(encoding: str, generator: Documents, count: int) -> bool:
    database = f"json_{encoding.lower()}"
    with psycopg.connect(dbname="postgres", autocommit=True) as connection:
        options = f"TEMPLATE template0 LOCALE 'C' ENCODING {encoding}"
        connection.execute(f"CREATE DATABASE {database} {options}".encode())
    with psycopg.connect(dbname=database, autocommit=True, client_encoding="UTF8") as connection:
        connection.execute("CREATE EXTENSION pg_idempotency; SELECT idempotency_install()")
        connection.execute(COMPARE)
        connection.execute("INSERT INTO principals VALUES ('00000000-0000-7000-8000-0000000000aa')")
        verdicts: collections.Counter[str] = collections.Counter()
        for _ in range(count // 100):
            documents = [generator.document() for _ in range(100)]
            query = "SELECT document, pg_temp.compare(document) FROM unnest(%s::text[]) AS document"
            for document, verdict in connection.execute(query, [documents]):
                verdicts[verdict] += 1
                if verdict == "wrong":
                    print(json.dumps(document))
    print(encoding, dict(verdicts))
    return set(verdicts) == {"jsonb", "text"}


def main(count: str = "2000", seed: str = "1") -> None:
    in_utf8 = agrees("UTF8", Documents(int(seed), PIECES + WIDE_PIECES), int(count))
    in_latin1 = agrees("LATIN1", Documents(int(seed), PIECES), int(count))
    sys.exit(not (in_utf8 and in_latin1))


if __name__ == "__main__":
    main(*sys.argv[1:])
