#!/usr/bin/env python3
# Runs idempotency-fingerprint on every published vector, and with wrong arguments. Prints a line for what does not hold.
# Called by ctest with the path of the tool.
import json
import pathlib
import subprocess
import sys
import tempfile

TOOL = sys.argv[1]
failures = []


def run(*arguments, body=b""):
    return subprocess.run([TOOL, *arguments], input=body, capture_output=True, timeout=60)


def expect(holds, what):
    if not holds:
        failures.append(what)


vectors = json.loads(pathlib.Path(__file__).with_name("fingerprint.json").read_text())
for vector in vectors:
    body = bytes.fromhex(vector["body"])
    result = run(vector["method"], vector["path"], body=body)
    expect(result.returncode == 0 and result.stdout.decode() == vector["sha256"] + "\n", vector["name"] + ": fingerprint")
    result = run("--canonical", vector["method"], vector["path"], body=body)
    if vector["canonical"] is None:
        expect(result.returncode == 1 and vector["reason"] in result.stderr.decode(), vector["name"] + ": reason")
    else:
        expect(result.returncode == 0 and result.stdout.hex() == vector["canonical"], vector["name"] + ": canonical form")

requests = json.loads(pathlib.Path(__file__).with_name("requests.json").read_text())
for vector in requests:
    options = [word for pointer in vector["ignore"] for word in ("--ignore", pointer)]
    result = run(*options, "--content-type", vector["content_type"], vector["method"], vector["target"], body=bytes.fromhex(vector["body"]))
    expect(result.returncode == 0 and result.stdout.decode() == vector["sha256"] + "\n", vector["name"] + ": fingerprint")

form = ("POST", "/a", "--content-type", "application/x-www-form-urlencoded")
expect(run(*form, "--canonical", body=b"a=1").stdout == b"field 4:a[0] 1:1\n", "the lines of a form are printed")
expect(b"lines of its form" in run(*form, "--explain", body=b"a=1").stdout, "a form is told")
broken = run("POST", "/a", "--content-type", "multipart/form-data; boundary=x", "--explain", body=b"--x")
expect(b"not a well-formed upload" in broken.stdout, "a broken upload is told")
expect(b"does not begin with a slash" in run("POST", "/a", "--ignore", "b").stderr, "the fault of a pointer is told")

explained = run("POST", "/a", "--explain", body=b'{"a":1,"a":2}').stdout.decode()
expect("raw bytes" in explained and "byte 7: duplicate member name" in explained, "the reason for raw bytes is told")
explained = run("POST", "/a", "--explain", body=b'{"a" :1}').stdout.decode()
expect("canonical JSON (RFC 8785), 7 bytes of 8" in explained, "the canonical form is told")
expect("body: none" in run("POST", "/a", "--explain").stdout.decode(), "an empty body is told")

with tempfile.TemporaryDirectory() as folder:
    file = pathlib.Path(folder, "body")
    file.write_bytes(b'{"b":1,"a":2}')
    expect(run("--canonical", "POST", "/a", str(file)).stdout == b'{"a":2,"b":1}', "the body is read from a file")
    expect(run("POST", "/a", str(pathlib.Path(folder, "none"))).returncode == 1, "a file that is not there")
    expect(run("POST", "/a", folder).returncode == 1, "a folder is no file")

for arguments in ([], ["POST"], ["POST", "orders"], ["POST", "/a#b"], ["POST", "/a", "--ignore", "b"], ["", "/a"], ["POST", "/a", "f", "g"],
                  ["POST", "/a", "--unknown"]):
    result = run(*arguments)
    expect(result.returncode == 2 and b"[OPTIONS]" in result.stderr and not result.stdout, f"usage error for {arguments}")
result = run("--help")
expect(result.returncode == 0 and b"[OPTIONS]" in result.stdout, "help")

for failure in failures:
    print("not ok", failure)
print(len(vectors) + len(requests), "vectors,", len(failures), "failures")
sys.exit(bool(failures))
