#!/usr/bin/env python3
"""Stands between a service and PostgreSQL, counts their round trips, and causes accidents.

It listens on 127.0.0.1 or on a Unix socket, and prints its port when it is ready. It refuses TLS,
because it has to read along. A test can ask for an accident in three ways.

In SQL, raise a notice or a warning in the transaction, for example from a trigger:

    DO $$ BEGIN RAISE WARNING 'conformance: lose the reply to COMMIT'; END $$

In Python, put this folder on PYTHONPATH and use the class Proxy:

    with contextlib.closing(Proxy(os.environ["PGHOST"], 5432, folder=folder)) as proxy:
        proxy.once("idempotency_close(", Fate.LOSE_REPLY)
        ...  # the service connects with host=folder
        assert proxy.has_cut

In another language, start the program with --control. Each line of its input calls a method of
Proxy and gets one line in response. The program ends with its input.

    > {"call": "once", "word": "idempotency_close(", "fate": "lose_reply"}
    < {"has_cut": false}
    > {"call": "come_back"}
    < {"has_cut": true}

The function call() makes such a call through the proxy's port. The rules about failovers use it.
"""

from __future__ import annotations

import argparse
import base64
import collections
import contextlib
import enum
import json
import os
import random
import select
import socket
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence

# A connection on which the service sends this word is cut, so the word never reaches the server.
FORBIDDEN = b"ConformanceForbiddenWord"
# A notice with this text forbids the word after it as well, on all connections.
FORBID = b"conformance: forbid "
# A notice with one of these texts decides what happens to the reply to the next COMMIT.
LOSE_REPLY = b"conformance: lose the reply to COMMIT"
REPLY_ROLLBACK = b"conformance: reply ROLLBACK to COMMIT"
# After this one, the connection is cut when its transaction has ended, with or without a COMMIT.
LOSE_END = b"conformance: lose the end of the transaction"
# These call go_silent, at once or in place of the reply that ends the transaction.
GO_SILENT = b"conformance: go silent now"
GO_SILENT_AT_END = b"conformance: go silent at the end"
# After these, the session ends. Its connection stays alive, but never gets another reply.
STALL = b"conformance: stall now"
STALL_AT_END = b"conformance: stall at the end"
ACCIDENTS = [LOSE_REPLY, REPLY_ROLLBACK, LOSE_END, GO_SILENT, GO_SILENT_AT_END, STALL, STALL_AT_END]

# In base64 the word has three spellings, depending on its offset.
SPELLINGS = [FORBIDDEN, FORBIDDEN.hex().encode(), FORBIDDEN.hex().upper().encode()]
SPELLINGS += [base64.b64encode(FORBIDDEN[offset:][:21]) for offset in range(3)]
ENCRYPTION_REQUESTS = [code.to_bytes(4, "big") for code in (80877103, 80877104)]

# A message has one byte for its kind, four for its length, and then its content.
COMMITTED = b"C\0\0\0\x0bCOMMIT\0"
ROLLED_BACK = b"C\0\0\0\x0dROLLBACK\0"
TRANSACTION_ENDED = b"Z\0\0\0\x05I"

CALL = b"call"  # takes the place of the protocol's version in the first message
# Any local user can reach the port, so it does not offer once, which runs a command.
PORT_METHODS = ["go_silent", "turn_read_only", "require_password", "end_failover", "tear", "count"]
IP_MINTTL = 21  # of Linux
READ_BYTES = 1 << 16
LOOK_AGAIN = 0.0003  # seconds until may_reply is asked again


class Fate(str, enum.Enum):
    """What becomes of a request, which is the messages that the service has sent in one go."""

    PASS = "pass"
    LOSE_REQUEST = "lose_request"
    LOSE_REPLY = "lose_reply"  # PostgreSQL runs the request before the connection is cut


class Direction(str, enum.Enum):
    TO_SERVER = "to_server"
    TO_SERVICE = "to_service"


class Proxy:
    """Serves each connection in a thread. A test may set fate_of, delay and may_reply."""

    def __init__(self, host: str, port: int, listen: int = 0, folder: str | None = None) -> None:
        self.fate_of: Callable[[bytes], Fate] = lambda request: Fate.PASS
        self.delay = 0.0  # seconds for which each reply is held
        self.may_reply: Callable[[], bool] = lambda: True
        self.has_cut = False  # since the last call of once or watch
        self.round_trips = 0  # requests without a reply between them count once
        self.sent: list[bytes] = []  # the requests since the last call of watch
        self.kinds: list[bytes] = []  # of the messages since then, except for those of a login
        self._forbidden = list(SPELLINGS)
        self._is_watching = False
        self._cut_at: int | None = None
        self._messages_until_tear = {direction: 0 for direction in Direction}
        self._tears = 0
        self._lock = threading.Lock()
        self._server_address = (host, port)
        self._connections: set[Connection] = set()
        self._silent: list[socket.socket] = []
        self._stalled: list[socket.socket] = []
        self._logins = 0
        self._is_read_only = False
        self._password: str | None = None
        if folder is None:
            self._listener = socket.create_server(("127.0.0.1", listen))
            self.port: int = self._listener.getsockname()[1]
        else:
            self.port = listen or 5432
            path = f"{folder}/.s.PGSQL.{self.port}"
            self._listener = socket.create_server(path, family=socket.AF_UNIX)
            os.chmod(path, 0o777)  # PgBouncer runs as another user
        threading.Thread(target=self._accept, daemon=True).start()

    def watch(self, cut_at: int | None = None) -> None:
        """Begins a new record. The message at kinds[cut_at] is lost with its connection."""
        with self._lock:
            self.sent, self.kinds, self.has_cut = [], [], False
            self._is_watching, self._cut_at = True, cut_at

    def once(
        self, word: str, fate: Fate, skip: int = 0, then_down: bool = False, run: Sequence[str] = ()
    ) -> None:
        """Chooses the fate of the next request with the word, or of the one `skip` requests later.

        The chosen request first waits for the command `run`, which can end sessions, for example.
        """
        fate = Fate(fate)
        seen = 0

        def fate_of(request: bytes) -> Fate:
            nonlocal seen
            is_login = request.startswith(b"\0")
            if is_login or not (seen or word.encode() in request):
                return Fate.PASS
            seen += 1
            if seen != skip + 1:
                return Fate.PASS
            if run:
                subprocess.run(run, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
            if then_down:
                self.go_down()
            return fate

        self.fate_of, self.has_cut = fate_of, False

    def go_down(self) -> None:
        """Cuts each old or new connection as soon as the service uses it."""
        self.fate_of = lambda request: Fate.LOSE_REQUEST

    def come_back(self) -> None:
        """Lets all requests pass again, after go_down or once."""
        self.fate_of = lambda request: Fate.PASS

    def cut_all(self) -> None:
        """Cuts the open connections now, including the idle ones."""
        for connection in self._connections.copy():
            connection.cut()

    def tear(self, direction: Direction, message: int) -> None:
        """Cuts a connection at a random byte of a later message. The next message is number 1."""
        with self._lock:
            self._messages_until_tear[Direction(direction)] = message

    def go_silent(self) -> None:
        """As after a power cut: the open connections drop each packet, and their sessions end."""
        for connection in self._connections.copy():
            with contextlib.suppress(OSError):
                service = connection.abandon()
                self._silent.append(service)
                drop_all_packets(service)

    def turn_read_only(self, new_sessions_too: bool = False) -> None:
        """As after a switchover: the open sessions are read-only from their next transaction on."""
        self._is_read_only = new_sessions_too
        for connection in self._connections.copy():
            connection.turns_read_only = True

    def require_password(self, password: str) -> None:
        """Cuts the open connections, and lets new ones pass only with this password."""
        self._password = password
        self.cut_all()

    def end_failover(self) -> None:
        """Resets the silent and stalled connections. New ones can write, and need no password."""
        self._is_read_only, self._password = False, None
        abandoned, self._silent, self._stalled = self._silent + self._stalled, [], []
        for service in abandoned:
            service.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            service.close()

    def count(self) -> dict[str, int]:
        """The logins and tears so far, and the stalled connections that are still open."""
        stalled = sum(map(is_open, self._stalled))
        return {"logins": self._logins, "tears": self._tears, "stalled": stalled}

    def close(self) -> None:
        """Accepts no further connection. The open ones last until either side ends them."""
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                service, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=[service], daemon=True).start()

    def _serve(self, service: socket.socket) -> None:
        with service, contextlib.suppress(OSError):
            login = read_login(service)
            if login[4:8] == CALL:
                self._answer_call(service, *json.loads(login[8:]))
            else:
                self._relay(service, login)

    def _answer_call(self, caller: socket.socket, name: str, arguments: dict[str, object]) -> None:
        if name in PORT_METHODS:
            getattr(self, name)(**arguments)
            caller.sendall(json.dumps(self.count()).encode())

    def _relay(self, service: socket.socket, login: bytes) -> None:
        try:
            server = connect(*self._server_address)
        except OSError as error:
            print(f"The proxy cannot reach PostgreSQL: {error}", file=sys.stderr)
            return
        with server:
            connection = Connection(self, service, server)
            self._logins += 1
            self._connections.add(connection)
            try:
                connection.run(login)
            finally:
                self._connections.remove(connection)

    def _note_request(self, request: bytes, begins_round_trip: bool) -> Fate:
        self.round_trips += begins_round_trip
        if self._is_watching:
            self.sent.append(request)
        fate = self.fate_of(request)
        if fate != Fate.PASS:
            self.has_cut = True
        return fate

    def _cuts_at(self, message: bytes) -> bool:
        if not self._is_watching:
            return False
        with self._lock:
            is_chosen = len(self.kinds) == self._cut_at
            self.has_cut |= is_chosen
            self.kinds.append(message[:1])
        return is_chosen

    def _tears_next(self, direction: Direction) -> bool:
        with self._lock:
            self._messages_until_tear[direction] -= 1
            is_chosen = self._messages_until_tear[direction] == 0
            self._tears += is_chosen
        return is_chosen


class Connection:
    """One session of the service. A ConnectionError ends it, and so cuts it on both sides."""

    def __init__(self, proxy: Proxy, service: socket.socket, server: socket.socket) -> None:
        self._proxy, self._service, self._server = proxy, service, server
        self._unread = {service: bytearray(), server: bytearray()}  # the start of a message
        self._unsent = bytearray()  # PostgreSQL stops reading while nobody takes its replies
        self._replies: collections.deque[tuple[float, bytes]] = collections.deque()  # when, what
        self.turns_read_only = proxy._is_read_only
        self._is_logged_in = False
        self._is_idle = False
        self._is_abandoned = False
        self._awaited_ends = 1  # messages ReadyForQuery that are due, first that of the login
        self._has_reply = True
        self._notice = b""
        for end in (service, server):
            if end.family != socket.AF_UNIX:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def run(self, login: bytes) -> None:
        self._meet_fate(login)
        if self._proxy._password is not None:
            self._check_password(self._proxy._password)
        self._server.sendall(login)
        try:
            while True:
                self._take_turn()
        finally:  # all that came before the cut still arrives
            with contextlib.suppress(OSError):
                self._send_requests()
            if not self._is_abandoned:
                self._service.sendall(b"".join(reply for _, reply in self._replies))

    def cut(self) -> None:
        with contextlib.suppress(OSError):
            self._service.shutdown(socket.SHUT_RDWR)

    def abandon(self) -> socket.socket:
        """Ends the session. The service notices nothing while the returned socket stays open."""
        service = self._service.dup()
        self._is_abandoned = True
        self._server.shutdown(socket.SHUT_RDWR)
        return service

    def _check_password(self, password: str) -> None:
        self._service.sendall(message_of(b"R", (3).to_bytes(4, "big")))  # asks for plain text
        while not (messages := self._read_messages(self._service)):
            pass
        if messages != [message_of(b"p", password.encode() + b"\0")]:
            refusal = b"SFATAL\0VFATAL\0C28P01\0Mpassword authentication failed\0\0"
            self._service.sendall(message_of(b"E", refusal))
            raise ConnectionAbortedError

    def _turn_read_only(self) -> None:
        self.turns_read_only = False
        self._server.sendall(message_of(b"Q", b"SET default_transaction_read_only = on\0"))
        while TRANSACTION_ENDED not in self._read_messages(self._server):
            pass

    def _take_turn(self) -> None:
        # Asked first, so that all that the service has sent until then is read before a reply.
        may_reply = bool(self._replies) and self._proxy.may_reply()
        timeout = None
        if self._replies:
            timeout = max(self._replies[0][0] - time.monotonic(), 0) if may_reply else LOOK_AGAIN
        blocked = [self._server] if self._unsent else []
        readable, _, _ = select.select([self._service, self._server], blocked, [], timeout)
        if self._server in readable:
            self._receive_replies()
        if self._service in readable:
            self._receive_request()
        self._send_requests()
        while may_reply and self._replies and self._replies[0][0] <= time.monotonic():
            self._has_reply = True
            self._service.sendall(self._replies.popleft()[1])

    def _receive_request(self) -> None:
        messages = self._read_messages(self._service)
        if messages:
            if self.turns_read_only and self._is_idle:
                self._turn_read_only()
            self._meet_fate(b"".join(messages))
        for message in messages:
            self._count(message)
            if any(spelling in message for spelling in self._proxy._forbidden):
                raise ConnectionAbortedError
            if self._proxy._tears_next(Direction.TO_SERVER):
                self._unsent += start_of(message)
                raise ConnectionAbortedError
            self._unsent += message
            self._is_idle = False
            self._awaited_ends += message[:1] in (b"Q", b"S")

    def _meet_fate(self, request: bytes) -> None:
        fate = self._proxy._note_request(request, begins_round_trip=self._has_reply)
        self._has_reply = False
        if fate == Fate.PASS:
            return
        if fate == Fate.LOSE_REPLY:
            self._server.sendall(self._unsent + request)
        self._server.shutdown(socket.SHUT_WR)
        while self._server.recv(READ_BYTES):  # PostgreSQL finishes what it has got
            pass
        raise ConnectionAbortedError

    def _send_requests(self) -> None:
        if self._unsent:
            with contextlib.suppress(BlockingIOError):
                del self._unsent[: self._server.send(self._unsent, socket.MSG_DONTWAIT)]

    def _receive_replies(self) -> None:
        due = time.monotonic() + self._proxy.delay
        passed = []
        try:
            for message in self._read_messages(self._server):
                self._count(message)
                if self._proxy._tears_next(Direction.TO_SERVICE):
                    passed.append(start_of(message))
                    raise ConnectionAbortedError
                self._is_logged_in |= message == TRANSACTION_ENDED
                self._awaited_ends -= message.startswith(b"Z")
                self._is_idle = message == TRANSACTION_ENDED and self._awaited_ends == 0
                passed.append(self._obey_notice(message))
        finally:
            self._replies.append((due, b"".join(passed)))

    def _obey_notice(self, message: bytes) -> bytes:
        """Returns what the service gets in place of the message."""
        if message.startswith(b"N") and any(accident in message for accident in ACCIDENTS):
            self._notice = message
            self._obey_failover(GO_SILENT, STALL)
            return b""
        if message.startswith(b"N") and FORBID in message:
            self._proxy._forbidden.append(message.partition(FORBID)[2].partition(b"\0")[0])
            return b""
        if message in (COMMITTED, TRANSACTION_ENDED):
            self._obey_failover(GO_SILENT_AT_END, STALL_AT_END)
        if message == COMMITTED:
            if LOSE_REPLY in self._notice:
                raise ConnectionAbortedError
            if REPLY_ROLLBACK in self._notice:
                return ROLLED_BACK
        if message == TRANSACTION_ENDED:
            if LOSE_END in self._notice:
                raise ConnectionAbortedError
            self._notice = b""
        return message

    def _obey_failover(self, go_silent: bytes, stall: bytes) -> None:
        if go_silent in self._notice:
            self._proxy.go_silent()
        if stall in self._notice:
            self._proxy._stalled.append(self.abandon())
        if self._is_abandoned:
            raise ConnectionAbortedError

    def _count(self, message: bytes) -> None:
        if self._is_logged_in and self._proxy._cuts_at(message):
            raise ConnectionAbortedError

    def _read_messages(self, source: socket.socket) -> list[bytes]:
        unread = self._unread[source]
        unread += receive(source, READ_BYTES)
        messages = []
        while len(unread) >= 5 and len(unread) >= (size := 1 + int.from_bytes(unread[1:5], "big")):
            messages.append(bytes(unread[:size]))
            del unread[:size]
        return messages


def call(port: int, method: str, **arguments: object) -> dict[str, int]:
    """Calls a method of the proxy on this port of loopback, and returns its count()."""
    # From 127.0.0.1 we could get the port of a silent connection, whose socket drops our packets.
    with socket.create_connection(("127.0.0.1", port), source_address=("127.0.0.2", 0)) as proxy:
        proxy.sendall(message_of(b"", CALL + json.dumps([method, arguments]).encode()))
        return dict(json.loads(proxy.makefile().read()))


def message_of(kind: bytes, content: bytes) -> bytes:
    return kind + (4 + len(content)).to_bytes(4, "big") + content


def start_of(message: bytes) -> bytes:
    """What arrives of a message that is torn, which can be nothing."""
    return message[: random.randrange(len(message))]


def drop_all_packets(end: socket.socket) -> None:
    """The other side then gets neither an acknowledgement nor a reset."""
    above_any_packet = 255  # a packet filter would need root on some kernels
    end.setsockopt(socket.IPPROTO_IP, IP_MINTTL, above_any_packet)


def is_open(end: socket.socket) -> bool:
    try:
        while True:
            receive(end, READ_BYTES, socket.MSG_DONTWAIT)
    except OSError as error:
        return isinstance(error, BlockingIOError)


def receive(source: socket.socket, size: int, flags: int = 0) -> bytes:
    data = source.recv(size, flags)
    if not data:
        raise ConnectionResetError
    return data


def read_login(service: socket.socket) -> bytes:
    """The first message of a session, which has no byte for its kind."""
    while True:
        length = receive(service, 4, socket.MSG_WAITALL)
        content = receive(service, int.from_bytes(length, "big") - 4, socket.MSG_WAITALL)
        if content not in ENCRYPTION_REQUESTS:
            return length + content
        service.sendall(b"N")


def connect(host: str, port: int) -> socket.socket:
    if not host.startswith("/"):
        return socket.create_connection((host, port))
    server = socket.socket(socket.AF_UNIX)
    server.connect(f"{host}/.s.PGSQL.{port}")
    return server


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("host", help="the host of PostgreSQL, or the folder of its socket")
    parser.add_argument("port", type=int, help="its port")
    parser.add_argument("--listen", type=int, default=0, help="the proxy's port (default: any)")
    parser.add_argument("--folder", help="listen on a socket in this folder (default port: 5432)")
    parser.add_argument("--control", action="store_true", help="take calls from standard input")
    arguments = parser.parse_args()
    proxy = Proxy(arguments.host, arguments.port, arguments.listen, arguments.folder)
    print(f"listening on port {proxy.port}", flush=True)
    if not arguments.control:
        threading.Event().wait()
    for line in sys.stdin:
        members = json.loads(line)
        getattr(proxy, members.pop("call"))(**members)
        print(json.dumps({"has_cut": proxy.has_cut}), flush=True)


if __name__ == "__main__":
    main()
