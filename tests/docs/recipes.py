#!/usr/bin/env python3
"""Runs the programs in client/examples/recipes against a real server, Redis and an MCP client, and kills them at the worst moments. Prints a line per recipe.
Called by make check-recipes."""
import concurrent.futures
import datetime
import http.server
import json
import os
import pathlib
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time
import traceback
import uuid

import psycopg

from program import Program

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "tests/support"))
from excerpt import excerpt
from harness import Wait
from stock_server import Shop, stock_server

MESSAGE_IDS = json.loads((ROOT / "tests/vectors/keys.json").read_text())["message_ids"]
SIGNED_IN = {"Authorization": "Bearer secret"}


def current_recipes():
    """The file of each recipe, and any SQL in its comment, under its title. postgrest.py runs the recipe for PostgREST."""
    def file(name):
        return "python" if name.endswith(".py") else "js", (ROOT / "client/examples/recipes" / name).read_text()

    def sql(name, start):
        return "sql", excerpt(f"client/examples/recipes/{name}", start)

    return {
        "Charge a card once": [file("charge_card.mjs")],
        "Receive webhooks": [file("webhooks.py")],
        "Consume a queue": [file("queue_consumer.py")],
        "Accept many items at once": [file("bulk_orders.py")],
        "Keep writes while offline": [file("offline_writes.mjs"), sql("offline_writes.mjs", "SELECT")],
        "Give an AI agent a tool": [file("agent_tool.mjs")],
        "Sell to AI agents": [file("agent_checkout.py")],
        "Write an outbox": [file("outbox.mjs")],
    }


BLOCKS = current_recipes()


def start(folder, title, **environment):
    """The program of a recipe."""
    (language, text), = (block for block in BLOCKS[title] if block[0] != "sql")
    return Program(folder, language, text, **environment)


def refuses_a_stranger(program: Program, path: str, headers: dict[str, str]) -> bool:
    return program.post(path, {}, **{**headers, "Authorization": "Bearer wrong"})[0] == 401


def start_copy(folder: pathlib.Path, title: str, changes: dict[str, str], **environment: str) -> Program:
    """The program of a recipe, as a user would change it for a second purpose."""
    (language, text), = BLOCKS[title]
    for old, new in changes.items():
        assert old in text, old
        text = text.replace(old, new)
    return Program(folder, language, text, **environment)


def key():
    random = uuid.uuid4().hex
    return str(uuid.UUID(f"{time.time_ns() // 10**6:012x}7{random[:3]}8{random[:15]}"))


def until(condition):
    wait = Wait(f"the condition in line {condition.__code__.co_firstlineno} holds")
    while not (found := condition()):
        wait.pause()
    return found


def pass_days(db, days):
    """Keys are as old as if they had been made that long ago."""
    age = datetime.timedelta(days)
    db.execute("UPDATE idempotency_keys SET created_at = created_at - %s, expires_at = expires_at - %s", [age, age])


class Provider(http.server.BaseHTTPRequestHandler):
    """A payment provider. It charges once per key, and can do something before or after that."""

    status = 200

    def do_POST(self):
        self.before()
        amount = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["amount"]
        charge = self.charges.setdefault(self.headers["Idempotency-Key"], {"id": len(self.charges) + 1, "amount": amount})
        self.after()
        self.send_response(self.status)
        self.end_headers()
        self.wfile.write(json.dumps(charge).encode())

    def log_message(self, *_):
        pass


def charge_a_card_once(folder, db):
    provider = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Provider)
    provider.handle_error = lambda *_: None  # of clients that were killed
    threading.Thread(target=provider.serve_forever, daemon=True).start()
    second_token = {"new Map([": "new Map([['Bearer refreshed', { id: 42 }], "}
    program = start_copy(folder, "Charge a card once", second_token, PROVIDER=f"http://127.0.0.1:{provider.server_port}")
    db.execute("""
        CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER wait AFTER INSERT ON payments DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION wait()""")

    def once(action):
        """Does it at the first call only."""
        calls = iter([action])
        return lambda *_: next(calls, lambda: None)()

    def killed_while_it_waits_for(lock):
        with psycopg.connect() as other, concurrent.futures.ThreadPoolExecutor() as pool:
            other.execute(lock)
            response = pool.submit(program.post, "/payments", {"amount": 5}, **headers)
            until(lambda: db.execute("SELECT count(*) FROM pg_locks WHERE NOT granted").fetchone()[0])
            program.kill()
            assert response.result() is None

    def at_the(moment):
        if moment in ("before", "after"):
            setattr(Provider, moment, once(program.kill))
            assert program.post("/payments", {"amount": 5}, **headers) is None
        elif moment != "end":
            killed_while_it_waits_for({"effect": "LOCK TABLE payments IN SHARE MODE", "commit": "SELECT pg_advisory_xact_lock(1)"}[moment])

    for moment in ("before", "after", "effect", "commit", "end"):
        Provider.charges, Provider.before, Provider.after = {}, once(lambda: None), once(lambda: None)
        headers = {"Idempotency-Key": key(), **SIGNED_IN}
        until(lambda: program.post("/", {}))
        at_the(moment)
        if moment != "end":
            program.process.wait()
            program.start()
        first = until(lambda: program.post("/payments", {"amount": 5}, **headers))
        second = program.post("/payments", {"amount": 5}, **{**headers, "Authorization": "Bearer refreshed"})
        assert refuses_a_stranger(program, "/payments", headers)
        assert first[0] == second[0] == 201 and first[2] == second[2] and second[1]["Idempotent-Replay"] == "true", (moment, first, second)
        # a late retry, when everybody has forgotten the key
        pass_days(db, 2)
        charges, Provider.charges = Provider.charges, {}
        third = program.post("/payments", {"amount": 5}, **headers)
        assert third[0] == 201 and not Provider.charges, (moment, third, Provider.charges)
        Provider.charges = charges
        payments = db.execute("WITH gone AS (DELETE FROM payments RETURNING 1) SELECT count(*) FROM gone").fetchone()[0]
        assert (payments, len(Provider.charges)) == (1, 1), (moment, payments, Provider.charges)
    # only a decision is stored, and a declined charge has an id too
    headers = {"Idempotency-Key": key(), **SIGNED_IN}
    for Provider.status, status in (409, 409), (429, 500), (503, 500), (402, 422), (200, 422):
        response = program.post("/payments", {"amount": 5}, **headers)
        assert response[0] == status, (Provider.status, response)
    assert db.execute("SELECT charge FROM payments").fetchall() == [(None,)]
    program.kill()


def receive_webhooks(folder, db):
    program = start(folder, "Receive webhooks")
    order = db.execute("INSERT INTO orders DEFAULT VALUES RETURNING id").fetchone()[0]
    until(lambda: program.post("/", {}))
    event = {"id": "evt_1", "data": {"order": order}}
    with concurrent.futures.ThreadPoolExecutor(46) as pool:
        statuses = [response[0] for response in pool.map(lambda _: program.post("/webhooks/stripe", event), range(46))]
    assert statuses == [204] * 46, statuses
    assert db.execute("SELECT payments FROM orders WHERE id = %s", [order]).fetchone() == (1,)
    # It comes again after weeks, and tells how often it was sent. Other events with its id are errors.
    pass_days(db, 29)
    assert program.post("/webhooks/stripe", {**event, "attempt": 47, "data": {"order": order, "balance": 0}})[0] == 204
    assert program.post("/webhooks/stripe", {**event, "type": "order.refunded"})[0] == 500
    assert program.post("/webhooks/stripe", {**event, "data": {"order": order + 1}})[0] == 500
    # It comes before its order.
    early = {"id": "evt_0", "data": {"order": 0}}
    assert program.post("/webhooks/stripe", early)[0] == 500
    db.execute("INSERT INTO orders (id) VALUES (0)")
    assert program.post("/webhooks/stripe", early)[0] == 204
    assert db.execute("SELECT payments FROM orders WHERE id = %s", [order]).fetchone() == (1,)
    # If the handler fails, the next delivery runs it.
    db.execute("ALTER TABLE orders ADD CONSTRAINT full_up CHECK (payments < 2)")
    event["id"] = "evt_2"
    assert program.post("/webhooks/stripe", event)[0] == 500
    db.execute("ALTER TABLE orders DROP CONSTRAINT full_up")
    assert program.post("/webhooks/stripe", event)[0] == 204
    assert db.execute("SELECT payments FROM orders WHERE id = %s", [order]).fetchone() == (2,)
    program.kill()
    # A second receiver gets the same event for another action.
    program = start_copy(folder, "Receive webhooks", {"order.paid": "bonus.paid", "payments + 1": "payments + 10"})
    assert until(lambda: program.post("/webhooks/stripe", event))[0] == 204
    program.kill()
    assert db.execute("SELECT payments FROM orders WHERE id = %s", [order]).fetchone() == (12,)
    program = start(folder, "Receive webhooks")
    for vector in MESSAGE_IDS:
        status = until(lambda: program.post("/webhooks/stripe", {**event, "id": vector["id"]}))[0]
        assert status == (500 if vector["is_refused"] else 204), vector
    program.kill()


def consume_a_queue(folder, db):
    import redis
    # With a title of its own, Redis overwrites the mark by which tests/suites/supervise.sh finds it after a failure.
    server = subprocess.Popen(["redis-server", "--port", "0", "--unixsocket", str(folder / "redis"), "--dir", str(folder), "--save", "", "--set-proc-title", "no"],
                              stdout=subprocess.DEVNULL)
    queue = redis.Redis(unix_socket_path=str(folder / "redis"))

    def is_ready():
        try:
            return queue.ping()
        except redis.ConnectionError:
            return False
    until(is_ready)
    queue.xgroup_create("orders", "shop", mkstream=True)
    orders = list(range(1001, 1011))
    for order in orders:
        queue.xadd("orders", {"id": order})
    # It dies after COMMIT and before the acknowledgement: Redis stops while the first order is on its way.
    with psycopg.connect() as other:
        other.execute("LOCK TABLE orders IN SHARE MODE")
        os.environ["REDIS_URL"] = f"unix://{folder}/redis"
        program = start(folder, "Consume a queue")
        until(lambda: db.execute("SELECT count(*) FROM pg_locks WHERE NOT granted").fetchone()[0])
        server.send_signal(signal.SIGSTOP)
    until(lambda: db.execute("SELECT count(*) FROM orders WHERE id > 1000").fetchone()[0])
    program.kill()
    server.send_signal(signal.SIGCONT)
    pass_days(db, 29)

    def is_done():
        group = queue.xinfo_groups("orders")[0]
        return group["pending"] == 0 and group["last-delivered-id"] == queue.xinfo_stream("orders")["last-generated-id"]
    program.start()
    until(is_done)
    assert [row[0] for row in db.execute("SELECT id FROM orders WHERE id > 1000 ORDER BY id")] == orders
    # A message that cannot be handled ends the program, and comes again at the next start.
    db.execute("ALTER TABLE orders ADD CONSTRAINT full_up CHECK (id <> 1011)")
    message = queue.xadd("orders", {"id": 1011})
    assert program.process.wait() == 1
    db.execute("ALTER TABLE orders DROP CONSTRAINT full_up")
    program.start()
    until(is_done)
    program.kill()
    # Another message with its id is an error, and stays in the queue. So is a message without an id.
    queue.delete("orders")
    queue.xgroup_create("orders", "shop", mkstream=True)
    queue.xadd("orders", {"id": 1012}, id=message)
    program.start()
    assert program.process.wait() == 1 and queue.xinfo_groups("orders")[0]["pending"] == 1
    handler = {}
    exec(BLOCKS["Consume a queue"][0][1].split("\nposition = ")[0], handler)
    placeholders = [vector["id"] for vector in MESSAGE_IDS if vector["is_refused"]]
    for missing in (None, "", *placeholders):
        try:
            handler["handle"](missing, {"id": 1013})
            raise AssertionError("a message without an id was handled")
        except ValueError as error:
            assert "no id" in str(error), error
    assert [row[0] for row in db.execute("SELECT id FROM orders WHERE id > 1000 ORDER BY id")] == [*orders, 1011]
    # A second group handles a message that the first has had. No field takes the place of a message's id.
    db.execute("CREATE TABLE invoices (id integer)")
    queue.delete("orders")
    queue.xgroup_create("orders", "billing", mkstream=True)
    queue.xadd("orders", {"id": 1011}, id=message)
    for order in 1012, 1013:
        queue.xadd("orders", {"id": order, "message": "Happy birthday", "body": "A card"})
    program = start_copy(folder, "Consume a queue", {'"shop"': '"billing"', "INTO orders": "INTO invoices"})
    until(lambda: is_done() or program.process.poll() is not None)
    program.kill()
    assert db.execute("SELECT id FROM invoices ORDER BY id").fetchall() == [(1011,), (1012,), (1013,)]
    server.kill()
    server.wait()


def accept_many_items_at_once(folder, db):
    program = start(folder, "Accept many items at once")
    db.execute("ALTER TABLE orders ADD CONSTRAINT few CHECK (quantity < 1000)")
    until(lambda: program.post("/", {}))

    def send(*items):
        status, _, body = program.post("/orders/bulk", items, **SIGNED_IN)
        assert status == 200, (status, body)
        return {result["key"]: (result["status"], result["body"]) for result in json.loads(body)}
    items = [{"key": key(), "sku": "M", "quantity": quantity} for quantity in (1, 1000, "many", *range(2, 20))]
    assert refuses_a_stranger(program, "/orders/bulk", {})
    first = send(*items[:3])
    assert [first[item["key"]][0] for item in items[:3]] == [201, 400, 400], first
    # Retries in both orders, at once, do only the items that were not there.
    with concurrent.futures.ThreadPoolExecutor(10) as pool:
        results = list(pool.map(lambda n: send(*items[::1 if n % 2 else -1]), range(10)))
    assert results == [results[0]] * 10 and results[0].items() > first.items() and {results[0][item["key"]][0] for item in items[3:]} == {201}, results
    assert [row[0] for row in db.execute("SELECT quantity FROM orders WHERE sku = 'M' ORDER BY quantity")] == list(range(1, 20))
    # Another item with the same key, an item without a key, and an item that comes twice.
    again = {**items[0], "key": key()}
    assert send({**items[0], "quantity": 3})[items[0]["key"]][0] == 422
    assert send({"sku": "M", "quantity": 4})[""][0] == send({"key": None, "sku": "M", "quantity": 4})[""][0] == send({"key": 5})["5"][0] == 400
    assert send(again, again)[again["key"]][0] == 201
    assert db.execute("SELECT count(*) FROM orders WHERE sku = 'M'").fetchone() == (20,)
    # If the program dies before the commit, nothing is done, and the retry does all of it.
    items = [{"key": key(), "sku": "N", "quantity": quantity} for quantity in range(3)]
    with psycopg.connect() as other, concurrent.futures.ThreadPoolExecutor() as pool:
        other.execute("SELECT idempotency_begin_request(idempotency_key('partner'), %s, 'orders.create', sha256(''))", [items[2]["key"]])
        response = pool.submit(program.post, "/orders/bulk", items, **SIGNED_IN)
        until(lambda: db.execute("SELECT count(*) FROM pg_locks WHERE NOT granted").fetchone()[0])
        program.kill()
        assert response.result() is None
        other.rollback()
    program.start()
    until(lambda: program.post("/", {}))
    assert [status for status, _ in send(*items).values()] == [201] * 3
    assert db.execute("SELECT count(*) FROM orders WHERE sku = 'N'").fetchone() == (3,)
    program.kill()


BROWSER = """
    // A browser for one page: its storage survives, and everything that happens has its line in the output.
    import fs from 'node:fs';
    const save = () => fs.writeFileSync('storage', JSON.stringify(localStorage));
    class Storage {
      getItem(name) { return this[name] ?? null; }
      setItem(name, value) { this[name] = value; save(); }
      removeItem(name) { delete this[name]; save(); }
    }
    globalThis.localStorage = Object.assign(new Storage(), fs.existsSync('storage') && JSON.parse(fs.readFileSync('storage', 'utf8')));
    globalThis.dispatchEvent = ({ type, detail }) => console.log(type, detail.status, detail.body.quantity);
    const { now } = Date;
    Date.now = () => now() + Number(process.env.DAYS ?? 0) * 86_400_000;
    const { fetch } = globalThis;
    globalThis.fetch = async (path, options) => {
      const headers = { ...options.headers, Authorization: 'Bearer secret' };
      const response = await fetch(new URL(path, process.env.SERVICE), { ...options, headers }).catch((error) => console.log('no response') ?? Promise.reject(error));
      console.log('received', response.status);
      if (response.status === Number(process.env.EMPTY_BATTERY_AT)) process.exit();
      return response;
    };
    const { send, write } = await import('./client.mjs');
    for (const quantity of process.argv.slice(2)) write(process.env.USER_ID, '/orders', { sku: 'offline', quantity: Number(quantity) });
    await send(process.env.USER_ID);"""


def keep_writes_while_offline(folder, db):
    (_, client), (_, configure) = BLOCKS["Keep writes while offline"]
    db.execute(configure)
    (folder / "browser.mjs").write_text(BROWSER)
    (folder / "client.mjs").write_text(client.replace("1000", "20").replace("30_000", "500").replace("60_000", "500"))
    os.environ["PGOPTIONS"] = "-c idempotency.wait_timeout=100ms"
    service = start(folder, "Write an outbox")
    del os.environ["PGOPTIONS"]
    until(lambda: service.post("/", {}))
    service.kill()

    def browser(*quantities, **environment):
        environment = {**os.environ, "SERVICE": f"http://127.0.0.1:{service.port}", "USER_ID": "42", **environment}
        return subprocess.Popen(["node", "browser.mjs", *quantities], cwd=folder, env=environment, stdout=subprocess.PIPE, text=True)

    def until_it_says(page, line):
        assert any(text == line + "\n" for text in page.stdout), line

    # The service is down, and the user closes the page.
    page = browser("1", "101", "2", "3")
    until_it_says(page, "no response")
    page.kill()
    # It is slow, so the page sends the first write again while that runs. Then it is restarted.
    with psycopg.connect() as other:
        other.execute("LOCK TABLE orders IN SHARE MODE")
        service.start()
        page = browser(EMPTY_BATTERY_AT="201")
        until_it_says(page, "received 409")
        service.kill()
    service.start()
    # The response to the first write is lost, and the phone is off for weeks.
    until_it_says(page, "received 201")
    assert page.wait() == 0
    # Neither another user of the device nor a page without a user sends the waiting writes.
    for user, status in ("4", 0), ("", 1):
        page = browser(USER_ID=user)
        assert (page.communicate()[0], page.returncode) == ("", status)
    pass_days(db, 29)
    output, _ = browser("4", DAYS="28.9").communicate()
    assert re.findall("^response.*", output, re.M) == ["response 201 1", "response 409 101", "response 201 2", "response 201 3", "response 201 4"], output
    # Again, but until the server has forgotten the key.
    browser("5", EMPTY_BATTERY_AT="201").communicate()
    pass_days(db, 31)
    output, _ = browser("6", DAYS="31").communicate()
    assert re.findall("^response.*", output, re.M) == ["response null 5", "response 201 6"], output
    assert [row[0] for row in db.execute("SELECT quantity FROM orders WHERE sku = 'offline' ORDER BY id")] == [1, 2, 3, 4, 5, 6]
    assert (folder / "storage").read_text() == "{}"
    service.kill()


def give_an_ai_agent_a_tool(folder, db):
    (folder / "client.mjs").write_text("""
        import { Client } from '@modelcontextprotocol/sdk/client/index.js';
        import { StdioClientTransport } from '@modelcontextprotocol/sdk/client/stdio.js';
        for (const [run, order] of [['1', { sku: 'A', quantity: 2 }], ['1', { quantity: 2, sku: 'A' }], ['1', { sku: 'A', quantity: 3 }], ['2', { sku: 'A', quantity: 2 }]]) {
          const client = new Client({ name: 'agent', version: '1' });
          await client.connect(new StdioClientTransport({ command: 'node', args: ['program.mjs'], env: { ...process.env, AGENT_USER: '42', AGENT_RUN: run } }));
          const results = await Promise.all([1, 2].map(() => client.callTool({ name: 'create_order', arguments: order })));
          console.log(results[0].isError ? results[0] : results.map((result) => result.content[0].text).join(' '));
          await client.close();
        }""")
    (folder / "program.mjs").write_text(BLOCKS["Give an AI agent a tool"][0][1])
    # The agent and its server are killed during the first call. Then the agent continues its run.
    with psycopg.connect() as other:
        other.execute("LOCK TABLE orders IN SHARE MODE")
        agent = subprocess.Popen(["node", "client.mjs"], cwd=folder, start_new_session=True)
        until(lambda: db.execute("SELECT count(*) FROM pg_locks WHERE NOT granted").fetchone()[0])
        os.killpg(agent.pid, signal.SIGKILL)
        agent.wait()
    said = subprocess.run(["node", "client.mjs"], cwd=folder, stdout=subprocess.PIPE, text=True, check=True).stdout
    ids = [[json.loads(text)["id"] for text in re.findall(r"{.*?}", line)] for line in said.splitlines()]
    assert ids[0] == ids[1] and len({one for line in ids for one in line}) == 3, said
    assert db.execute("SELECT count(*) FROM orders WHERE sku = 'A'").fetchone() == (3,)


def sell_to_ai_agents(folder, db):
    program = start(folder, "Sell to AI agents", PGOPTIONS="-c idempotency.wait_timeout=100ms")
    until(lambda: program.post("/", {}))

    def post(quantity=1, path="", **header):
        status, headers, body = program.post(f"/checkout_sessions{path}", {"items": [{"id": "ACP", "quantity": quantity}]}, **SIGNED_IN, **header)
        return status, json.loads(body), *map(headers.get, ("Idempotency-Key", "Idempotent-Replayed", "Retry-After"))
    name, running = {"Idempotency-Key": "any text"}, uuid.uuid5(uuid.NAMESPACE_URL, "/checkout_sessions running")
    first = post(**name)
    assert first[::2] == (201, "any text", None) and post(**name) == (*first[:3], "true", None), first
    assert refuses_a_stranger(program, "/checkout_sessions", name)
    assert post(path=f"/{first[1]['id']}/cancel", **name)[:4:3] == (200, None)  # on another path, the key is another one
    with db.transaction(force_rollback=True):
        db.execute("SELECT idempotency_begin(idempotency_key('user', '42'), %s, 'x', sha256(''))", [running])
        errors = [(status, body["code"], wait) for status, body, *_, wait in (post(**{"Idempotency-Key": "running"}), post(2, **name), post())]
    assert errors == [(409, "idempotency_in_flight", "1"), (422, "idempotency_conflict", None), (400, "idempotency_key_required", None)], errors
    program.kill()


def write_an_outbox(folder, db):
    db.execute("TRUNCATE outbox RESTART IDENTITY")
    program = start(folder, "Write an outbox")
    until(lambda: program.post("/", {}))
    headers = {"Idempotency-Key": key(), **SIGNED_IN}
    with concurrent.futures.ThreadPoolExecutor(20) as pool:
        bodies = {response[:1] + response[2:] for response in pool.map(lambda _: program.post("/orders", {"sku": "O", "quantity": 1}, **headers), range(20))}
    assert len(bodies) == 1 and bodies.pop()[0] == 201
    assert refuses_a_stranger(program, "/orders", headers)
    assert program.post("/orders", {"sku": "O", "quantity": 101}, **{**headers, "Idempotency-Key": key()})[0] == 409
    assert db.execute("SELECT topic, message ->> 'sku' FROM outbox").fetchall() == [("order.created", "O")]
    program.kill()
    # Later messages fill the places of old ones, and two relays send them.
    later = 450
    db.execute("INSERT INTO outbox (topic) SELECT 'gone' FROM generate_series(1, 50)")
    db.execute("INSERT INTO outbox (topic) SELECT 'order.paid' FROM generate_series(1, %s)", [later // 3])
    db.execute("DELETE FROM outbox WHERE topic = 'gone'")
    db.execute("VACUUM outbox")
    db.execute("INSERT INTO outbox (topic) SELECT 'order.paid' FROM generate_series(1, %s)", [later - later // 3])
    db.execute("ANALYZE outbox")
    environment = {**os.environ, "PGOPTIONS": "-c enable_nestloop=off -c enable_mergejoin=off"}  # so the server reads the rows in the order of their places
    (folder / "relay.mjs").write_text(BLOCKS["Write an outbox"][0][1].replace("8080", "0"))

    def relays(send):
        """Two at once, in a process of their own. Each message has its line in the output."""
        script = f"""
            const {{ relay }} = await import('./relay.mjs');
            const send = {send};
            await Promise.all([relay(send), relay(send)]);
            for (let batch = 2; batch < 5; batch++) await relay(send);
            process.exit();"""
        return subprocess.Popen(["node", "--input-type=module", "--eval", script], cwd=folder, env=environment, stdout=subprocess.PIPE, text=True)
    # One is killed while it sends the first message, and three others wait for it.
    killed = relays("({ id }) => new Promise(() => console.log(id))")
    assert killed.stdout.readline() == "1\n"
    relay = relays("({ id }) => console.log(id)")
    until(lambda: db.execute("SELECT count(*) FROM pg_locks WHERE NOT granted").fetchone() == (3,))
    killed.kill()
    killed.wait()
    ids = [int(line) for line in relay.communicate()[0].split()]
    assert ids == sorted(ids) and len(ids) == 1 + later and ids[0] == 1, ids
    assert db.execute("SELECT count(*) FROM outbox").fetchone() == (0,)


def install(folder):
    """The recipes run where a package puts the functions, outside of the search path."""
    subprocess.run(["npx", "pg-idempotency", "install"], cwd=folder, stdout=subprocess.DEVNULL, check=True)
    with psycopg.connect(autocommit=True) as db:
        db.execute((ROOT / "client/examples/recipes/schema.sql").read_text())


def main():
    os.chdir(ROOT)
    failed = False
    with stock_server() as server, tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name, "shop")
        folder.mkdir()
        shop = Shop(server, folder)
        shop.create_database()
        shop.psql("shop_owner", "DROP TABLE orders")  # schema.sql has its own
        os.environ.update(shop.environment("shop_owner"), PGDATABASE="shop")
        package = subprocess.run(["npm", "pack", "--silent", "--pack-destination", name, "./client/node"], stdout=subprocess.PIPE, text=True, check=True).stdout.strip()
        modules = subprocess.check_output(["tests/support/node_modules.sh", os.environ.get("BUILD", "build")], text=True).strip()
        os.symlink(modules, f"{name}/node_modules")
        subprocess.run(["npm", "install", "--silent", "--no-audit", "--no-fund", "--legacy-peer-deps", "--prefix", folder, f"{name}/{package}"], check=True)
        install(folder)
        with psycopg.connect(autocommit=True) as db:
            for title, recipe in {title: globals()[title.lower().replace(" ", "_")] for title in BLOCKS}.items():
                try:
                    recipe(folder, db)
                    print(f"ok {title}", flush=True)
                except Exception:
                    failed = True
                    print(f"not ok {title}\n{traceback.format_exc()}", flush=True)
    sys.exit(failed)


main()
