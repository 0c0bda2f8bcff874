#!/usr/bin/env python3
"""Writes requests.json, the published vectors for queries, forms, uploads and ignored fields.

The results come from covered_body.py. With --check, the file has to be up to date.
"""

from __future__ import annotations

import json
import pathlib
import sys

sys.dont_write_bytecode = True
from covered_body import Request, vector_of  # noqa: E402

FORM = "application/x-www-form-urlencoded"
UPLOAD = "multipart/form-data; boundary=XyZ"
ORDER = b'{"sku":"A"}'
NEEDS_BYTES = "*"  # at the end of a name: a parser can lose something of this request, or refuse it


def document(text: str, *ignore: str) -> Request:
    return Request(text.encode(), ignore=ignore)


def form(text: str, *ignore: str) -> Request:
    return Request(text.encode(), FORM, ignore)


def part(parameters: str, content: str, media_type: str = "") -> str:
    more = f"Content-Type: {media_type}\r\n" if media_type else ""
    return f"Content-Disposition: form-data; {parameters}\r\n{more}\r\n{content}"


def field(name: str, value: str) -> str:
    return part(f'name="{name}"', value)


def file(file_name: str, content: str = "one", name: str = "scan", kind: str = "image/png") -> str:
    return part(f'name="{name}"; filename="{file_name}"', content, kind)


def upload(*parts: str, boundary: str = "XyZ", media_type: str = "multipart/form-data") -> Request:
    body = "".join(f"--{boundary}\r\n{one}\r\n" for one in parts) + f"--{boundary}--\r\n"
    return Request(body.encode(), f"{media_type}; boundary={boundary}")


SKU, QUANTITY, SCAN = field("sku", "A 1"), field("quantity", "2"), file("a.png")
NO_FILE = file("", "", kind="application/octet-stream")
PLAIN = upload(SKU, QUANTITY)

# The requests of a group must have the same fingerprint, and no two groups may share one.
GROUPS: list[dict[str, Request]] = [
    {
        "JSON": Request(ORDER),
        "bare question mark": Request(ORDER, target="/orders?"),
        "JSON as curl -d sends it*": Request(b'{"sku": "A"}', FORM),
        "JSON without a type*": Request(ORDER, ""),
        "ignored first member": document('{"at":1,"sku":"A"}', "/at"),
        "ignored last member": document('{"sku":"A","z":{"a":["}\\"",{}]}}', "/z"),
        "two ignored members": document('{"z":1,"sku":"A","a":2}', "/a", "/z"),
        "pointers that match nothing": document('{"sku":"A"}', "/at", "/sku/0", "/*/sku"),
        "pointer with escapes": document('{"sku":"A","a/~1":1}', "/a~1~01"),
        "ignored name with JSON escapes": document('{"sku":"A","\\"\\n\\u001f":1}', '/"\n\x1f'),
        "ignored name beyond ASCII": document('{"sku":"A","\\u00e9":1}', "/\u00e9"),
        "ignored empty name": document('{"sku":"A","":1}', "/"),
    },
    {
        "query": Request(ORDER, target="/orders?a=1&b=2"),
        "query and method in lower case": Request(ORDER, target="/orders?a=1&b=2", method="post"),
    },
    {"query in another order": Request(ORDER, target="/orders?b=2&a=1")},
    {"query with an escape": Request(ORDER, target="/orders?a=%31&b=2")},
    {"query with an apostrophe*": Request(ORDER, target="/orders?a='")},
    {"query that is a question mark": Request(ORDER, target="/orders??")},
    {"query without a body": Request(target="/orders?a=1&b=2", method="DELETE")},
    {"query with a form": form("sku=A")._replace(target="/orders?a=1")},
    {"key and CSRF token count in JSON": document('{"sku":"A","idempotency_key":"k","_csrf":"t"}')},
    {
        "ignored nested member": document('{"card":{"cipher":"x","last":"42"}}', "/card/cipher"),
        "ignored member of each member": document(
            '{"card":{"cipher":"y","last":"42"}}', "/*/cipher"
        ),
    },
    {"a pointer is not a name at any depth": document('{"card":{"cipher":"x"}}', "/cipher")},
    {
        "ignored in each item": document('{"items":[{"n":1,"q":1},{"n":2},3]}', "/items/*/n"),
        "ignored in one item": document('{"items":[{"q":1},{"n":2},3]}', "/items/1/n"),
    },
    {"an index is not each item": document('{"items":[{"n":1,"q":1},{"n":2},3]}', "/items/1/n")},
    {"ignored in nested arrays": document('[[{"n":1}],[],[{"n":2,"q":3}]]', "/*/*/n")},
    {"elements of arrays stay": document("[1,2]", "/0")},
    {"nothing is ignored without a canonical form*": document('{"at":1,"at":2}', "/at")},
    {
        "no body": Request(),
        "empty form": form(""),
        "form with only a key": form("idempotency_key=k"),
        "upload without parts*": upload(),
    },
    {
        "form": form("sku=A+1&quantity=2"),
        "form in another order": form("quantity=2&sku=A+1"),
        "form with other escapes": form("%73ku=%41%201&quantity=2"),
        "form with empty pieces": form("&sku=A+1&&quantity=2&"),
        "form with a charset": Request(b"sku=A+1&quantity=2", f"{FORM}; charset=UTF-8"),
        "type in upper case*": Request(b"sku=A+1&quantity=2", f"{FORM.upper()} ; charset=UTF-8"),
        "form with a key": form("idempotency_key=k&sku=A+1&idempotency_key=k&quantity=2"),
        "form with CSRF tokens": form(
            "_csrf=a&authenticity_token=b&csrf_token=c&csrfmiddlewaretoken=d&sku=A+1&quantity=2"
        ),
        "form with ignored fields": form("sku=A+1&at=1&card[cipher]=x&quantity=2", "/at", "/card"),
        "upload of fields": PLAIN,
        "upload with another boundary": upload(QUANTITY, SKU, boundary="----other"),
        "boundary in quotes*": PLAIN._replace(content_type='Multipart/Form-Data; Boundary="XyZ"'),
        "preamble and epilogue*": PLAIN._replace(body=b"hello\r\n" + PLAIN.body + b"bye"),
        "field with a type and no quotes*": upload(part("name=sku", "A 1", "text/plain"), QUANTITY),
        "header in lower case": upload(SKU, QUANTITY.lower()),
        "empty file input*": upload(SKU, NO_FILE, QUANTITY),
        "upload with a key": upload(field("idempotency_key", "k"), SKU, QUANTITY),
        "ignored file": upload(SKU, SCAN, QUANTITY)._replace(ignore=("/scan",)),
    },
    {"form with another value": form("sku=A+1&quantity=3")},
    {"form with a plus sign": form("sku=A%2B1&quantity=2")},
    {"form in one value": form("sku=A+1%26quantity%3D2")},
    {"form as plain text": Request(b"sku=A+1&quantity=2", "text/plain")},
    {
        "empty field": form("sku=A+1&quantity=2&note="),
        "field without an equals sign*": form("sku=A+1&quantity=2&note"),
        "empty field of an upload": upload(SKU, QUANTITY, field("note", "")),
    },
    {
        "percent sign without digits*": form("a=5%&b=%zz%4"),
        "percent sign": form("a=5%25&b=%25zz%254"),
    },
    {"equals sign": form("a=b%3Dc"), "equals sign without an escape": form("a=b=c")},
    {
        "text in UTF-8": form("caf%C3%A9=%E2%82%AC"),
        "upload in UTF-8": upload(field("caf\u00e9", "\u20ac")),
    },
    {"text in Latin-1*": form("a=caf%E9")},
    {"other text in Latin-1*": form("a=caf%E8")},
    {"two lines": form("a=1%0D%0A2"), "two lines in an upload": upload(field("a", "1\r\n2"))},
    {"value that looks like a line": form("a=1%0Afield+4:b[0]+1:2")},
    {"two fields": form("a=1&b=2")},
    {"names by UTF-8, not by UTF-16": form("%F0%9F%98%80=1&%EE%80%80=2&z=3")},
    {
        "repeated name": form("tags=a&sku=A&tags=b"),
        "empty brackets": form("tags%5B%5D=a&tags%5B%5D=b&sku=A"),
        "indexes": form("sku=A&tags[1]=b&tags[0]=a"),
        "repeated name in an upload": upload(
            field("tags", "a"), field("tags", "b"), field("sku", "A")
        ),
    },
    {"repeated name in another order": form("tags=b&sku=A&tags=a")},
    {"eleven values": form("&".join(f"n={n}" for n in range(11)))},
    {"repeated index*": form("gift[0]=0&gift[0]=1")},
    {"index with a gap*": form("quantity[3]=1")},
    {"another index with a gap*": form("quantity[5]=1")},
    {
        "nested names": form("items[0][sku]=A&items[1][sku]=B&to[city]=X"),
        "ignored in each row": form(
            "items[0][sku]=A&items[0][n]=1&items[1][n]=2&items[1][sku]=B&to[city]=X", "/items/*/n"
        ),
    },
    {"rows, the first is a gift*": form("items[][sku]=A&items[][gift]=1&items[][sku]=B")},
    {"rows, the second is a gift*": form("items[][sku]=A&items[][sku]=B&items[][gift]=1")},
    {
        "file": upload(SKU, SCAN),
        "file before the field": upload(SCAN, SKU),
        "file of another type": upload(SKU, file("a.png", kind="application/octet-stream")),
        "file without a type": upload(SKU, file("a.png", kind="")),
        "file in a folder": upload(SKU, file("scans/a.png")),
        "file in a folder of Windows": upload(SKU, file("C:\\scans\\a.png")),
        "file name before the name*": upload(SKU, part('filename="a.png"; name="scan"', "one")),
    },
    {"file with another content": upload(SKU, file("a.png", "two"))},
    {"file with another name": upload(SKU, file("b.png"))},
    {"file in another field": upload(SKU, file("a.png", name="photo"))},
    {"empty file": upload(SKU, file("a.png", ""))},
    {"file that ends with a line": upload(SKU, file("a.png", "one\r\n--Xy\r\n\r\n"))},
    {
        "field in place of the file": upload(SKU, field("scan", "one")),
        "no file name*": upload(SKU, file("")),
    },
    {
        "long number*": document('{"to":1790000000000000001}'),
        "long number beside an ignored one*": document(
            '{"at":1790000000000000002,"to":1790000000000000001}', "/at"
        ),
    },
    {"another long number*": document('{"to":1790000000000000002}')},
    {"long number and a query*": Request(b'{"to":1790000000000000001}', target="/orders?a=1")},
    {
        "short number": document('{"to":179}'),
        "ignored long number": document('{"at":1790000000000000002,"to":179}', "/at"),
    },
    {"two files": upload(SCAN, file("b.png", "two"))},
    {"two files in another order": upload(file("b.png", "two"), SCAN)},
    {"field and file of one name": upload(field("scan", "x"), SCAN)},
    {
        "file name in UTF-8": upload(file("caf\u00e9.png")),
        "extended file name*": upload(
            part("name=scan; filename=cafe.png; filename*=utf-8''caf%C3%A9.png", "one")
        ),
    },
    {
        "quote as browsers write it": upload(file("a%22;b.png")),
        "escaped quote*": upload(file('a\\";b.png')),
    },
    {"file name with a percent escape*": upload(file("a%20b.png"))},
    {
        "multipart/mixed*": upload(SKU, media_type="multipart/mixed"),
        "multipart/mixed with another boundary*": upload(
            SKU, boundary="b", media_type="multipart/mixed"
        ),
    },
    {"upload that is cut off*": PLAIN._replace(body=PLAIN.body[:-4])},
    {"upload with bare line feeds*": PLAIN._replace(body=PLAIN.body.replace(b"\r", b""))},
    {"upload without a boundary*": PLAIN._replace(content_type="multipart/form-data")},
    {"part without a name*": upload(part('filename="a.png"', "one"))},
]


def main() -> None:
    vectors = []
    for number, group in enumerate(GROUPS):
        for name, request in group.items():
            vector = vector_of(name.rstrip(NEEDS_BYTES), request)
            vectors.append({**vector, "group": number, "needs_bytes": name.endswith(NEEDS_BYTES)})
    for one in vectors:
        for other in vectors:
            if (one["group"] == other["group"]) != (one["sha256"] == other["sha256"]):
                sys.exit(f"the groups are wrong about: {one['name']}, and: {other['name']}")
    text = "[\n" + ",\n".join(map(json.dumps, vectors)) + "\n]\n"
    path = pathlib.Path(__file__).with_name("requests.json")
    if sys.argv[1:] != ["--check"]:
        path.write_text(text)
    elif path.read_text() != text:
        sys.exit("requests.json is not what generate_requests.py writes")


main()
