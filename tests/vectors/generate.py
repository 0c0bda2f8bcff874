#!/usr/bin/env python3
# Writes fingerprint.json, the published test vectors: the inputs are listed here, the results come from strict_json.py.
# Called by hand after a change; with --check by ctest, which wants the file to be up to date.
import json
import pathlib
import sys

sys.dont_write_bytecode = True
sys.path.insert(0, str(pathlib.Path(__file__).parent))
import strict_json  # noqa: E402

ORDER = '{"sku":"A-1","quantity":2}'
DEPTH = strict_json.MAX_DEPTH

# The request line: name, method, path, body.
REQUESTS = [
    ("no body", "DELETE", "/api/v1/orders/1", b""),
    ("method in lower case", "post", "/api/v1/orders", ORDER),
    ("method in mixed case", "PaTcH", "/api/v1/orders/1", ORDER),
    ("another method", "PUT", "/api/v1/orders", ORDER),
    ("another path", "POST", "/api/v1/order", ORDER),
    ("path with a trailing slash", "POST", "/api/v1/orders/", ORDER),
    ("path is covered as it was sent, escapes in upper case", "POST", "/files/a%2Fb%20c", ORDER),
    ("path is covered as it was sent, escapes in lower case", "POST", "/files/a%2fb%20c", ORDER),
    ("root path", "POST", "/", ORDER),
]

# Bodies for POST /api/v1/orders: name, body. Bodies of one block have one canonical form where their comment says so.
BODIES = [
    # One fingerprint.
    ("order as written", ORDER),
    ("order with members the other way round", '{"quantity":2,"sku":"A-1"}'),
    ("order with white space", ' \t\r\n{ "quantity" :\n2 ,\t"sku" : "A-1" }\r\n'),
    ("order with escaped characters", '{"\\u0073ku":"\\u0041\\u002d1","quantity":2}'),
    ("order with number 2.0", '{"sku":"A-1","quantity":2.0}'),
    ("order with number 2e0", '{"sku":"A-1","quantity":2e0}'),
    ("order with number 20E-1", '{"sku":"A-1","quantity":20E-1}'),
    # Others.
    ("order with another quantity", '{"sku":"A-1","quantity":3}'),
    ("order with the quantity as a string", '{"sku":"A-1","quantity":"2"}'),
    ("order with one member more", '{"sku":"A-1","quantity":2,"gift":false}'),
    ("order with a name in another case", '{"SKU":"A-1","quantity":2}'),
    # Values.
    ("null", "null"), ("true", "true"), ("false", "false"), ("string", '"text"'), ("empty string", '""'), ("empty array", "[ ]"),
    ("empty object", "{ }"), ("number alone", " 10.50 "),
    ("array keeps its order", "[3,1,2,1]"),
    ("nested", '{"b":[{"d":1,"c":[{"f":1,"e":2}]}],"a":{"z":{},"y":[]}}'),
    # Numbers.
    ("integer zero", "0"), ("zero with decimals", "0.000"), ("minus zero", "-0"), ("minus zero with exponent", "-0.0e5"),
    ("zero with a huge exponent", "0e999999999"),
    ("largest integer without a gap", "9007199254740992"), ("integer that a double does not hold", "9007199254740993"),
    ("integer of 64 bits", "18446744073709551615"), ("integer of 100 digits", "1" + "2" * 99),
    ("20 zeros", "100000000000000000000"), ("21 zeros", "1000000000000000000000"), ("1e20", "1e20"), ("1E+21", "1E+21"),
    ("0.000001", "0.000001"), ("0.0000001", "0.0000001"), ("1e-6", "1e-6"), ("1.5e-7", "1.5e-7"),
    ("0.1 + 0.2", "0.30000000000000004"), ("more digits than a double has", "0.1000000000000000055511151231257827"),
    ("16 digits", "0.3333333333333333"), ("17 digits", "333333333.33333329"),
    ("smallest double", "5e-324"), ("half of the smallest double", "2.4703282292062327e-324"),
    ("more than half of the smallest double", "2.4703282292062328e-324"), ("below every double", "1e-400"),
    ("smallest normal double", "2.2250738585072014e-308"), ("largest double", "1.7976931348623157e308"),
    ("rounds to the largest double", "1.7976931348623158e308"), ("rounds beyond the largest double", "1.7976931348623159e308"),
    ("half way between two doubles", "36028797018964100"),
    ("a digit far behind decides", "36028797018964100." + "0" * 900 + "1"),
    ("1e400", "1e400"), ("-1e400", "[-1e400]"), ("400 digits", "9" * 400), ("digits and exponent cancel out", "1" + "0" * 400 + "e-400"),
    ("money", '{"amount":19.90,"rounding":0.005}'),
    # Long numbers.
    ("payee of 19 digits", '{"to":1790000000000000001,"amount":5}'), ("the next payee", '{"to":1790000000000000002,"amount":5}'),
    ("that payee in another notation", '{ "amount": 5.0, "to": 0.17900000000000000020E+19 }'),
    ("that payee as a string", '{"to":"1790000000000000002","amount":5}'), ("payee that a double holds", '{"to":1790000000000000000,"amount":5}'),
    ("two long numbers", "[-1790000000000000001,1790000000000000002]"), ("two long numbers, swapped", "[-1790000000000000002,1790000000000000001]"),
    ("18 decimals", "1.000000000000000001"), ("a point among 16 digits", "90071992.54740993e8"), ("many zeros are not long", "1.50000000000000000000"),
    ("long exponents", "[1e0000000000000000001,1e-12345678901234567891,1E+0000000000000000001]"),
    ("digits in strings", '["a 1790000000000000001","\\" 1790000000000000001 ",{"\\u00001790000000000000001 1.2.3.4.5.6.7.8.9":true}]'),
    ("long number after escapes", '["\\\\",1790000000000000001,"\\\\\\"\u00e9 1790000000000000003",1790000000000000002]'),
    # Strings.
    ("short escapes", '"\\b\\t\\n\\f\\r\\"\\\\\\/"'), ("short escapes spelt as \\u", '"\\u0008\\u0009\\u000a\\u000C\\u000d\\u0022\\u005C\\u002F"'),
    ("control characters", '"\\u0000\\u0001\\u001F\\u007f"'), ("character beyond ASCII", '"caf\u00e9 \u20ac"'),
    ("character beyond ASCII, escaped", '"caf\\u00E9 \\u20AC"'), ("character beyond the BMP", '"\U0001F600"'),
    ("character beyond the BMP, escaped", '"\\ud83D\\uDE00"'), ("no normalisation: composed", '"\u00e9"'), ("no normalisation: decomposed", '"e\u0301"'),
    ("non-characters", '"\\uffff\\ufdd0"'), ("line separators", '"\u2028\u2029"'), ("byte order mark in a string", '"\\ufeff"'),
    # Order of members.
    ("names by UTF-16, not by UTF-8", '{"\\ue000":1,"\\ud83d\\ude00":2,"z":3}'), ("name that begins another", '{"ab":1,"a":2,"":3,"abc":4}'),
    ("names with escapes", '{"\\\\":1,"\\"":2,"\\n":3,"\\u0000":4,"a":5,"]":6,"[":7}'),
    ("names in upper and lower case", '{"a":1,"B":2,"A":3,"b":4}'), ("names of digits", '{"10":1,"9":2,"1":3,"-1":4}'),
    ("names alike in eight bytes", '{"aaaaaaaab":1,"aaaaaaaaa":2,"aaaaaaaa":3}'),
    ("names beyond ASCII", '{"\u00f6":1,"o":2,"\u20ac":3,"\ufb33":4,"\\r":5,"1":6}'),
    ("array of records", '[{"b":1,"a":2},{"b":3,"a":4},{"c":5,"a":6}]'),
    # Duplicates.
    ("duplicate member", '{"a":1,"a":1}'), ("duplicate member, escaped", '{"a":1,"\\u0061":2}'), ("duplicate member, not side by side", '{"b":1,"a":2,"b":3}'),
    ("duplicate member, deep", '[{"x":{"a":{},"a":{}}}]'), ("duplicate empty name", '{"":1,"":2}'), ("one name in two objects", '{"a":{"a":1},"b":{"a":1}}'),
    # Not JSON.
    ("text", "hello"), ("form data", "sku=A-1&quantity=2"), ("XML", "<order/>"), ("white space only", " \n"), ("byte order mark", b"\xef\xbb\xbf{}"),
    ("trailing garbage", "{} {}"), ("trailing NUL", "{}\0"), ("trailing comma in an array", "[1,]"), ("trailing comma in an object", '{"a":1,}'),
    ("missing comma", "[1 2]"), ("missing colon", '{"a" 1}'), ("missing value", '{"a":}'), ("name without quotes", "{a:1}"), ("single quotes", "{'a':1}"),
    ("comment", "[1] // one"), ("unclosed array", "[1"), ("unclosed string", '"a'), ("wrong bracket", "[1}"), ("leading zero", "01"),
    ("no digit after the point", "1."), ("no digit before the point", ".5"), ("plus sign", "+1"), ("hexadecimal", "0x1"), ("NaN", "NaN"),
    ("Infinity", "[-Infinity]"), ("literal in upper case", "TRUE"), ("bad escape", '"\\x41"'), ("short \\u escape", '"\\u41"'),
    ("tab in a string", '"a\tb"'), ("line feed in a string", '"a\nb"'), ("vertical tab as white space", "\v1"), ("no-break space as white space", "\u00a01"),
    # Not text.
    ("stray continuation byte", b'"\x80"'), ("overlong slash", b'"\xc0\xaf"'), ("overlong NUL", b'"\xe0\x80\x80"'), ("surrogate in UTF-8", b'"\xed\xa0\x80"'),
    ("beyond U+10FFFF", b'"\xf4\x90\x80\x80"'), ("truncated sequence", b'"\xe2\x82"'), ("Latin-1", b'{"name":"caf\xe9"}'),
    ("lone high surrogate", '"\\ud800"'), ("lone low surrogate", '"\\udc00"'), ("reversed surrogates", '"\\ude00\\ud83d"'),
    ("two high surrogates", '"\\ud83d\\ud83d"'), ("lone surrogate in a name", '{"\\udead":1}'),
    # Depth.
    ("nesting at the limit", "[" * DEPTH + "]" * DEPTH), ("nesting beyond the limit", "[" * (DEPTH + 1) + "]" * (DEPTH + 1)),
    ("objects beyond the limit", '{"a":' * (DEPTH + 1) + "0" + "}" * (DEPTH + 1)),
]


def vectors():
    requests = REQUESTS + [(name, "POST", "/api/v1/orders", body) for name, body in BODIES]
    for name, method, path, body in requests:
        data = body if isinstance(body, bytes) else body.encode("utf-8")
        sha256, canonical, reason = strict_json.fingerprint(method, path, data)
        yield {
            "name": name,
            "method": method,
            "path": path,
            "body": data.hex(),
            "canonical": None if canonical is None else canonical.hex(),
            "reason": reason,
            "sha256": sha256,
            **strict_json.in_plain_row(sha256, canonical),
        }


def main():
    found = list(vectors())
    assert len({vector["name"] for vector in found}) == len(found), "two vectors have one name"
    lines = ",\n".join(json.dumps(vector, ensure_ascii=True) for vector in found)
    text = "[\n" + lines + "\n]\n"
    file = pathlib.Path(__file__).with_name("fingerprint.json")
    if sys.argv[1:] == ["--check"]:
        if file.read_text() != text:
            sys.exit("fingerprint.json is not what generate writes")
        print(f"{len(found)} vectors")
        return
    file.write_text(text)


main()
