#!/usr/bin/python3
"""The contract of every client library: handlers do what people do, and a retry gets the response of the first request.

Called by run.sh: contract.py URL LIBRARY LOG. The environment variables of libpq name the database, and LOG is the file with the output of the service.
Prints a line per case. Every service has the same handlers:

POST /KIND          inserts the member "name" of the JSON body into effects, and responds in one of the ways of RESPONSES
POST /found         inserts "name" into customers, which is unique. If it is there, reads its row. Responds with {"id": ...}
POST /optional      inserts the name, runs statements that fail, and ignores the errors
POST /own           inserts the name in a transaction of its own that it rolls back, and then in one that it commits
POST /parallel      inserts the name three times, in transactions that run at the same time
POST /changed       puts an exclamation mark behind the name in the parsed body, inserts it, and in the first attempt raises 40001
POST /form          without a name, shows the form again and writes nothing. Else inserts the name and redirects
POST /missing       inserts the name, and then ends with the 404 of the framework
POST /upload        inserts the content of the file "file"
POST /job           inserts the name. After the commit, a job on another connection counts the rows of the name, and inserts the number into effects
POST /stream        inserts the name, and responds with a stream of 100 lines
POST /idle          does nothing, and responds with 200
"""
from __future__ import annotations

import base64
import dataclasses
import functools
import hashlib
import http.client
import json
import os
import pathlib
import re
import sys
import time
import traceback
import urllib.parse
import uuid
from collections.abc import Callable, Iterator

import psycopg2

DIGEST_BODY = '{ "b":1.0, "a" : [ ] }'
DIGEST = 'sha-256=:' + base64.b64encode(hashlib.sha256(DIGEST_BODY.encode()).digest()).decode() + ':'
# Status, headers and body of each way to respond. NAME stands for the name.
RESPONSES: dict[str, tuple[int, dict[str, str], str | None]] = {
    'json': (201, {'content-type': 'application/json'}, '{"name": "NAME"}'),
    'text': (200, {'content-type': 'text/plain'}, 'OK'),
    'html': (200, {'content-type': 'text/html'}, '<h1>Thanks, Zoë</h1>'),
    'redirect': (303, {'location': '/thanks'}, None),  # some frameworks send a text
    'empty': (200, {}, ''),
    'file': (200, {'content-type': 'text/csv', 'content-disposition': 'attachment; filename=effects.csv'}, 'name\r\nNAME\r\n'),
    'media': (201, {'content-type': 'application/vnd.api+json'}, '{"data":{"type":"effects","id":"7"}}'),
    'location': (201, {'location': '/effects/7'}, ''),
    'digest': (200, {'content-type': 'application/json', 'content-digest': DIGEST}, DIGEST_BODY),
}


@dataclasses.dataclass
class Response:
    """The response of the service, with the names of its headers in lower case."""

    status: int
    headers: dict[str, str]
    body: str

    @property
    def is_replay(self) -> bool:
        return self.headers.get('idempotent-replay') == 'true'


class Client:
    """A client of the service, and a look at its database."""

    def __init__(self, url: str, library: str, log: str) -> None:
        self.library = library
        self.log = pathlib.Path(log)
        self.address = urllib.parse.urlsplit(url).netloc
        self.database = psycopg2.connect('')
        self.database.autocommit = True

    def send(self, path: str, body: object = None, *, key: str | None = None, headers: dict[str, str] | None = None) -> Response:
        """Sends a POST. A body that is not bytes is sent as JSON."""
        data = body if isinstance(body, bytes) else json.dumps(body or {}).encode()
        connection = http.client.HTTPConnection(self.address, timeout=60)
        connection.request('POST', path, data, {'Content-Type': 'application/json', **({'Idempotency-Key': key} if key else {}), **(headers or {})})
        response = connection.getresponse()
        text = response.read().decode()
        connection.close()
        return Response(response.status, {name.lower(): value for name, value in response.getheaders()}, text)

    def effects(self, name: str) -> int:
        with self.database.cursor() as cursor:
            cursor.execute('SELECT count(*) FROM effects WHERE name = %s', [name])
            return int((cursor.fetchone() or [0])[0])


def new_key() -> str:
    return str(uuid.uuid4())[:14] + '7' + str(uuid.uuid4())[15:]


def same(first: object, second: object) -> None:
    assert first == second, f'{first!r} is not {second!r}'


def responds(client: Client, kind: str) -> None:
    """With a key, the retry gets the first response. Without one, it is as the handler made it too."""
    status, headers, body = RESPONSES[kind]
    for key in new_key(), None:
        name = f'{kind} {uuid.uuid4()}'
        responses = [client.send(f'/{kind}', {'name': name}, key=key) for _ in range(2 if key else 1)]
        for response in responses:
            same(response.status, status)
            if kind == 'json':
                same(json.loads(response.body), {'name': name})
            elif body is not None:
                same(response.body, body.replace('NAME', name))
            for header, value in headers.items():
                actual = response.headers.get(header, '').replace('"', '').replace(f'http://{client.address}', '')
                assert actual.startswith(value), f'{header}: {actual!r} does not start with {value!r}'
        same([response.is_replay for response in responses], [False, True][:len(responses)])
        same(client.effects(name), 1)
        same(responses[0].body, responses[-1].body)


def catches_a_violation(client: Client) -> None:
    name = str(uuid.uuid4())
    ids = [json.loads(client.send('/found', {'name': name}, key=key).body).get('id') for key in (new_key(), new_key(), None)]
    assert ids[0], 'there is no row'
    same(ids, [ids[0]] * 3)


def ignores_an_error(client: Client) -> None:
    for key in new_key(), None:
        name = str(uuid.uuid4())
        same((client.send('/optional', {'name': name}, key=key).status, client.effects(name)), (201, 1))


def rolls_back_a_refusal(client: Client) -> None:
    for key in new_key(), None:
        name = str(uuid.uuid4())
        same([client.send('/missing', {'name': name}, key=key).status for _ in range(2)], [404, 404])
        same(client.effects(name), 0)


def has_transactions(client: Client) -> None:
    for path, count in ('/own', 1), ('/parallel', 3):
        for key in new_key(), None:
            name = str(uuid.uuid4())
            same((path, client.send(path, {'name': name}, key=key).status, client.effects(name)), (path, 201, count))


def gets_the_same_body_again(client: Client) -> None:
    name = str(uuid.uuid4())
    same(client.send('/changed', {'name': name}, key=new_key()).status, 201)
    same((client.effects(name + '!'), client.effects(name + '!!')), (1, 0))


def corrects_a_form(client: Client) -> None:
    key, name = new_key(), str(uuid.uuid4())
    same([client.send('/form', {'name': wanted}, key=key).status for wanted in ('', name, name)], [200, 303, 303])
    same(client.effects(name), 1)
    same(client.send('/form', {'name': 'another'}, key=key).status, 422)


def form_of(content: str) -> tuple[bytes, dict[str, str]]:
    """An upload, with a boundary of its own as browsers make it."""
    boundary = uuid.uuid4().hex
    parts = [f'--{boundary}\r\nContent-Disposition: form-data; name="title"\r\n\r\ncontract\r\n',
             f'--{boundary}\r\nContent-Disposition: form-data; name="file"; filename="a.txt"\r\nContent-Type: text/plain\r\n\r\n{content}\r\n--{boundary}--\r\n']
    return ''.join(parts).encode(), {'Content-Type': f'multipart/form-data; boundary={boundary}'}


def uploads(client: Client) -> None:
    key, content = new_key(), str(uuid.uuid4())
    responses = []
    for text in content, content, f'another {content}':
        body, headers = form_of(text)
        responses.append(client.send('/upload', body, key=key, headers=headers))
    same([response.status for response in responses], [201, 201, 422])
    same((client.effects(content), responses[1].is_replay), (1, True))


def uploads_much(client: Client) -> None:
    content = 'x' * 3_000_000
    body, headers = form_of(content)
    same(client.send('/upload', body, key=new_key(), headers=headers).status, 201)


def runs_jobs(client: Client) -> None:
    for key in new_key(), None:
        name = str(uuid.uuid4())
        same(client.send('/job', {'name': name}, key=key).status, 201)
        while not client.effects(f'{name} 0') and not client.effects(f'{name} 1'):
            pass
        same(client.effects(f'{name} 1'), 1)


def streams(client: Client) -> None:
    """With a key, it is stored as a whole."""
    lines = ''.join(f'{n}\n' for n in range(100))
    name = str(uuid.uuid4())
    response = client.send('/stream', {'name': name})
    same((response.status, response.body, client.effects(name)), (200, lines, 1))
    key, name = new_key(), str(uuid.uuid4())
    first, retry = (client.send('/stream', {'name': name}, key=key) for _ in range(2))
    same((first.status, first.body, retry.body, retry.is_replay, client.effects(name)), (200, lines, lines, True, 1))


def has_a_query(client: Client) -> None:
    """It belongs to the request. The C++ library refuses it."""
    key, name = new_key(), str(uuid.uuid4())
    statuses = [client.send(f'/json?expand={expand}', {'name': name}, key=key).status for expand in 'aab']
    same((statuses, client.effects(name)), ([400, 400, 400], 0) if client.library == 'cpp' else ([201, 201, 422], 1))


def warns_of_an_idle_handler(client: Client) -> None:
    """It may have written on a connection that the key does not cover."""
    same(client.send('/idle', key=new_key()).status, 200)
    deadline = time.monotonic() + 60
    while not re.search(r'idle.*ran no statement', client.log.read_text(errors='replace')):
        assert time.monotonic() < deadline, 'the log has no warning'
        time.sleep(0.02)


def cases() -> Iterator[tuple[str, Callable[[Client], None]]]:
    for kind in RESPONSES:
        yield f'responds with {kind}', functools.partial(responds, kind=kind)
    for case in (catches_a_violation, ignores_an_error, rolls_back_a_refusal, has_transactions, gets_the_same_body_again, corrects_a_form, uploads, uploads_much,
                 runs_jobs, streams, has_a_query, warns_of_an_idle_handler):
        yield case.__name__.replace('_', ' '), case


def main() -> None:
    client = Client(*sys.argv[1:])
    failed = False
    for name, case in cases():
        try:
            case(client)
            print('ok', name)
        except Exception:  # noqa: BLE001 - the next cases run too
            failed = True
            print('not ok', name)
            traceback.print_exc(file=sys.stdout)
        sys.stdout.flush()
    sys.exit(failed)


if __name__ == '__main__':
    os.environ.setdefault('PGAPPNAME', 'contract')
    main()
