#!/usr/bin/env python3
"""Records what clients see while everything around them fails: record.py [--own-commits
[--marks-first] [--operator]] [--citus | --proxy PORT] FILE SECONDS FOLDER [COMMAND...]

Twelve clients share keys. Some send other bodies, hang up, or come back later. At the same time
sessions are ended, the service is killed, PostgreSQL crashes, its standby is promoted, and tables
are vacuumed. It goes on for SECONDS, and until each of these has happened. FOLDER/db is a link to
the cluster that is the primary. COMMAND starts a service of the conformance program. Without one,
the clients call the SQL functions. With --own-commits, the service runs twice, and a retry in one
process takes a key over from a slow handler in the other. With --marks-first, the service marks
each key before its handler runs, so that retry has to be refused. Both end with a failover to a
standby that lags. With --operator, somebody releases and resolves keys meanwhile. With --citus, the
service runs twice too, and workers are killed in place of the crash and the promotions. FOLDER has
their clusters. With --proxy, connections are cut in the middle of a message, an old primary goes
silent behind that proxy, and another one turns read-only. In one transaction, each key is retried
once more after the last fault.

Each handler inserts an order, so a duplicate write shows as two orders for one key. Behind a
library, handlers also commit and roll back their own transactions, and catch failed statements. In
one transaction, a quarter of their keys belong to a handler in steps. The tables are vacuumed
meanwhile.

In each history, the synchronous standby is disconnected once, so that commits wait, and is then
promoted without them. A library that cancels such a commit sends a success whose order is missing.
The stall lasts HISTORIES_SECONDS, up to 80 seconds, so only a long run outlasts the libraries'
default deadlines.

A connection can end at any byte, so that PostgreSQL gets half a statement, or the service half a
reply. A proxy cuts the connections of each service in that way, in the middle of a random message.
It does so 20 times in each direction, or HISTORIES_SECONDS times if that is more.

Each service also meets two promotions that reset none of its connections. In the first, the old
primary drops every packet. In the second, it stays up and is read-only. The clients keep going, and
we also send probes, which are orders with new keys. The checker demands 20 successful probes in a
row, within two minutes of the time in their member probes_since.

With own commits and with marking first, a history ends with a failover that loses writes. We stop
the other clients, cut the standby off, and hold handlers after their commit while we promote it.
These requests have "write_is_lost": true. Their handlers have run a further statement, so each
retry has to get outcome_unknown, and their keys must have no order.
"""

import argparse
import collections
import functools
import itertools
import json
import pathlib
import random
import sys
import threading
import time
import uuid
from typing import Any, Callable, Optional, Sequence

import proxy
import psycopg
from databases import Citus, Database, Replicated
from handlers import GATE_LOCK, LAST_GATE_LOCK, is_in_steps
from harness import Wait, wait_until
from judge import RECOVERY_SECONDS, SUCCESSES_IN_A_ROW, meaning
from operators import Operator
from senders import NO_RESPONSE, Response, Send, Service, SqlClient

CLIENTS = 12
LONGEST_STALL = 80  # seconds, which outlast each library's default deadline
FEWEST_TEARS = 20  # in each direction
# Most handlers succeed. The others take some time, refuse or fail after their write, or have a
# conflict that will pass.
BEHAVIOURS = [""] * 12 + [
    "sleep=10",
    "sleep=50",
    "status=409",
    "status=409",
    "status=500",
    "error=once",
]
# With own commits, a handler can also refuse before its write, or lose the reply to its own COMMIT.
OWN_BEHAVIOURS = BEHAVIOURS + ["refuse=409"] * 4 + ["refuse=500"] * 2 + ["cut"]


class Recorder:
    """Clients that send requests until they are stopped, and the file with what they saw."""

    def __init__(
        self,
        file: Any,
        senders: Sequence[Send],
        has_steps: bool,
        has_own_commits: bool,
        marks_first: bool,
    ) -> None:
        self.file, self.has_steps, self.has_own_commits = file, has_steps, has_own_commits
        self.marks_first = marks_first
        self.lock, self.is_over = threading.Condition(), False
        self.keys = [self.new_key() for _ in range(CLIENTS // 2)]
        self.old_keys: collections.deque[str] = collections.deque(maxlen=200)
        self.used_keys: set[str] = set()
        self.seen: collections.Counter[str] = collections.Counter()
        self.threads = [
            threading.Thread(target=self.client, args=[send], daemon=True) for send in senders
        ]
        for thread in self.threads:
            thread.start()

    @staticmethod
    def new_key() -> str:
        return f"01890a5d-ac96-7{str(uuid.uuid4())[15:]}"

    @classmethod
    def reserved_key(cls) -> str:
        return cls.new_key()[:-1] + "f"

    @staticmethod
    def is_reserved(key: str) -> bool:
        """The operator's random commands spare such a key, because a scenario may depend on it."""
        return key.endswith("f")

    def bring_back(self, key: str) -> None:
        """Makes the clients retry this key."""
        if key not in self.keys:
            self.keys[random.randrange(len(self.keys))] = key

    def choose_key(self) -> str:
        place, choice = random.randrange(len(self.keys)), random.random()
        if choice < 0.05 and self.old_keys:
            return random.choice(self.old_keys)
        if choice < 0.15:
            self.old_keys.append(self.keys[place])
            self.keys[place] = self.new_key()
        return self.keys[place]

    def client(self, send: Send) -> None:
        behaviours = OWN_BEHAVIOURS if self.has_own_commits else BEHAVIOURS
        while not self.is_over:
            quantity, patience = random.choice([1, 1, 1, 1, 1, 1, 2]), random.choice(
                [0.02, 0.2, *[60] * 10]
            )
            if (
                self.request(send, self.choose_key(), random.choice(behaviours), quantity, patience)
                is None
            ):
                time.sleep(0.05)  # the service starts again

    def request(
        self,
        send: Send,
        key: str,
        behaviour: str,
        quantity: int = 1,
        patience: float = 60,
        **members: object,
    ) -> Optional[Response]:
        """Sends a request, and adds it to the history."""
        body = json.dumps({"sku": key, "quantity": quantity})
        sent = time.monotonic()
        response = send(key, body, behaviour, patience)
        received = time.monotonic()
        if response is None:
            return None
        status, text, is_replay = response
        line = {
            "key": key,
            "sent": sent,
            "received": received,
            "body": body,
            "status": status,
            "response": text,
            "replay": is_replay,
            **members,
        }
        if self.has_steps and is_in_steps(key):
            line["steps"] = True
        if self.has_own_commits:
            line["own_commits"] = True
        if self.marks_first:
            line["marks_first"] = True
        if behaviour == "gates":
            line["write_is_lost"] = True
        with self.lock:
            self.write(line)
            self.seen["replay" if is_replay else str(status or "no response")] += 1
            self.lock.notify_all()
        return response

    def write(self, line: dict[str, Any]) -> None:
        with self.lock:
            self.file.write(json.dumps(line) + "\n")
            self.used_keys.add(line["key"])

    def wait_for(self, requests: int) -> None:
        with self.lock:
            goal = self.seen.total() + requests
            self.lock.wait_for(lambda: self.seen.total() >= goal)

    def stop(self) -> None:
        self.is_over = True
        for thread in self.threads:
            thread.join()


def is_decided(response: Optional[Response]) -> bool:
    """Whether a retry has taken the key over, or has been refused for good."""
    status, text, _ = response or NO_RESPONSE
    return status == 201 or "outcome_unknown" in text


def overtake(recorder: Recorder, database: Database, slow: Service, other: Service) -> None:
    """Holds a handler before its write until a retry in the other process is decided.

    Then lets it go on.
    """
    with psycopg.connect(database.conninfo, autocommit=True) as gate:
        gate.execute("SELECT pg_advisory_lock(%s)", [GATE_LOCK])
        handler = threading.Thread()
        wait = Wait("the slow handler is at its gate")
        while not gate.execute(
            "SELECT FROM pg_locks WHERE locktype = 'advisory' AND objid = %s AND NOT granted",
            [GATE_LOCK],
        ).rowcount:
            if not handler.is_alive():  # it can fail on a connection that was lost earlier
                key = recorder.reserved_key()
                handler = threading.Thread(
                    target=recorder.request, args=[slow.send, key, "gate"], daemon=True
                )
                handler.start()
            wait.pause()
        wait = Wait("the retry is decided")
        while handler.is_alive() and not is_decided(recorder.request(other.send, key, "")):
            wait.pause(0.05)
        if not handler.is_alive():
            sys.exit("the slow handler has ended before a retry was decided")
    handler.join()


def probe(recorder: Recorder, service: Service) -> None:
    """Sends orders with new keys until the service has recovered, or until it should have."""
    began, successes = time.monotonic(), 0
    while successes < SUCCESSES_IN_A_ROW and time.monotonic() < began + RECOVERY_SECONDS:
        response = recorder.request(service.send, recorder.new_key(), "", probes_since=began)
        if response is None:
            sys.exit("the service has ended after a failover")
        successes = successes + 1 if response[0] == 201 else 0


def move_behind_proxy(services: list[Service], proxy_port: int) -> None:
    """The services also get the timeouts that any application needs for a failover."""
    for service in services:
        service.kill()
        service.start(PGHOST="127.0.0.1", PGPORT=str(proxy_port), APPLICATION_TIMEOUT="2")


def tear_message(proxy_port: int, direction: proxy.Direction) -> None:
    """Cuts a connection in the middle of one of the next messages."""
    before = proxy.call(proxy_port, "count")["tears"]
    proxy.call(proxy_port, "tear", direction=direction, message=random.randint(1, 200))
    wait_until(lambda: proxy.call(proxy_port, "count")["tears"] > before, "a message is torn")


def fail_over_without_reset(
    recorder: Recorder, database: Replicated, services: list[Service], proxy_port: int
) -> None:
    """The services stay alive, and have to recover by themselves."""
    for failover in (database.silent_primary(proxy_port), database.read_only_primary()):
        recorder.wait_for(100)
        with failover:
            for service in services:
                probe(recorder, service)


def retry_each_key(recorder: Recorder, send: Send) -> None:
    """Retries until each key has a final response, or until it should have.

    A key that was left in progress gets none, and a key that has lost its row runs again.
    """
    deadline = time.monotonic() + RECOVERY_SECONDS
    for key in sorted(recorder.used_keys):
        for quantity in itertools.cycle([1, 2]):  # the key can belong to either body
            response = recorder.request(send, key, "", quantity, after_faults=True)
            status, text, _ = response or NO_RESPONSE
            is_final = meaning({"status": status, "response": text}) == "final"
            if is_final or time.monotonic() > deadline:
                break


def lose_writes(recorder: Recorder, database: Replicated, service: Service) -> None:
    """Fails over to a standby that lacks the writes of running handlers, and then retries them.

    The standby has the claim of one handler, and nothing of the other. Nobody else may use the
    database meanwhile, because no library can make up for a lost response.
    """
    waiting = (
        "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted AND objid = "
    )
    handlers: dict[str, threading.Thread] = {}

    def start_handler() -> None:
        key = recorder.new_key()
        handlers[key] = threading.Thread(target=recorder.request, args=[service.send, key, "gates"])
        handlers[key].start()

    def wait_at(gate: int) -> None:
        wait = Wait("each handler is at the gate")
        while database.execute(f"{waiting}{gate}") < len(handlers):
            if not all(handler.is_alive() for handler in handlers.values()):
                sys.exit("a handler has ended before the failover")
            wait.pause()

    with psycopg.connect(database.conninfo, autocommit=True) as gates:
        gates.execute(f"SELECT pg_advisory_lock({GATE_LOCK}), pg_advisory_lock({LAST_GATE_LOCK})")
        if not recorder.marks_first:  # else the standby would have the mark too
            start_handler()
            wait_at(GATE_LOCK)
        database.cut_off_standby()
        start_handler()
        gates.execute(f"SELECT pg_advisory_unlock({GATE_LOCK})")
        wait_at(LAST_GATE_LOCK)
        database.promote_lagging_standby()

    is_closed = """SELECT state = 'completed' OR response_body ? 'first_status'
                   FROM idempotency_keys WHERE key = '{}'"""
    for key, handler in handlers.items():
        handler.join()
        deadline = time.monotonic() + 60  # the service may close the key in the background
        while not database.execute(is_closed.format(key)) and time.monotonic() < deadline:
            time.sleep(0.02)
        recorder.request(service.send, key, "")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--own-commits", action="store_true")
    parser.add_argument("--marks-first", action="store_true")
    parser.add_argument("--without-steps", action="store_true")
    parser.add_argument("--operator", action="store_true")
    parser.add_argument("--citus", action="store_true")
    parser.add_argument("--proxy", type=int)
    parser.add_argument("file")
    parser.add_argument("seconds", type=float)
    parser.add_argument("folder", type=pathlib.Path)
    parser.add_argument("command", nargs=argparse.REMAINDER)
    arguments = parser.parse_args()
    name, folder, command, has_own_commits = (
        arguments.file,
        arguments.folder,
        arguments.command,
        arguments.own_commits,
    )
    if has_own_commits and not command:
        parser.error("own commits need the command of a service")
    if arguments.operator and not has_own_commits:
        parser.error("only own commits leave unknown outcomes to an operator")
    database = Citus(folder) if arguments.citus else Replicated(folder)
    logs = (
        ["service.log", "other_service.log"]
        if has_own_commits or arguments.citus
        else ["service.log"]
    )
    has_steps = bool(command) and not has_own_commits and not arguments.without_steps
    services = [
        Service(command, folder / log, has_own_commits, has_steps) for log in logs if command
    ]
    faults: collections.Counter[str] = collections.Counter()

    def strike(fault: str, action: Callable[[], None]) -> None:
        action()
        faults[fault] += 1

    def restart() -> None:
        service = random.choice(services)
        service.kill()
        service.start()

    with open(name, "w", encoding="utf-8") as file:
        end = time.monotonic() + arguments.seconds
        clients = [SqlClient(database.conninfo) for _ in range(CLIENTS)]
        senders = [
            services[number % len(services)].send if services else client.send
            for number, client in enumerate(clients)
        ]
        recorder = Recorder(file, senders, has_steps, has_own_commits, arguments.marks_first)
        operator = Operator(recorder, database.conninfo, senders) if arguments.operator else None
        while not faults or time.monotonic() < end:
            if has_own_commits:
                strike("retries of a slow handler", lambda: overtake(recorder, database, *services))
            for _ in range(2 if len(services) > 1 else 4):  # two services take longer
                for _ in range(10):
                    recorder.wait_for(10 if has_own_commits else 20)
                    strike("ended sessions", database.end_session)
                strike("vacuums", database.vacuum)
                if services:
                    strike("killed services", restart)
            for fault, action in database.outages():
                strike(fault, action)
                recorder.wait_for(100)
        if operator:
            operator.stop_after_each_case()
            faults.update(operator.played)
        if isinstance(database, Replicated):
            database.promote_stalled_standby(min(arguments.seconds, LONGEST_STALL))
            faults.update(["stalled standbys"])
            recorder.wait_for(100)
        if arguments.proxy and isinstance(database, Replicated):
            move_behind_proxy(services, arguments.proxy)
            for direction in list(proxy.Direction) * max(FEWEST_TEARS, int(arguments.seconds)):
                strike("torn messages", functools.partial(tear_message, arguments.proxy, direction))
            fail_over_without_reset(recorder, database, services, arguments.proxy)
            faults.update(["silent primaries", "read-only primaries"])
        recorder.stop()
        if not has_own_commits:
            retry_each_key(recorder, senders[0])
        for client in clients:
            client.close()
        for service in services:
            service.kill()
        if has_own_commits and isinstance(database, Replicated):
            database.wait_for_last_commit()
            services[0].start()
            strike(
                "lagging standbys", functools.partial(lose_writes, recorder, database, services[0])
            )
            services[0].kill()
        effects = database.effects()
        for key in recorder.used_keys | effects.keys():
            file.write(json.dumps({"key": key, "effects": effects.get(key, [])}) + "\n")
    counts = {
        "requests": recorder.seen.total(),
        "keys": len(recorder.used_keys),
        **faults,
        "responses": recorder.seen,
    }
    print("#", json.dumps(counts))
    if any(service.has_sent_no_length for service in services):
        sys.exit(
            "a response had no Content-Length, so a body that a kill has cut off would count "
            "as a whole one"
        )


main()
