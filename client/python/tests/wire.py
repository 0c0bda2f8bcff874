"""Stands between a service and PostgreSQL, and cuts connections where a test asks for it."""
import contextlib
import os
import select
import socket
import tempfile
import threading

import django.db
import pytest

SOCKET = ".s.PGSQL.5432"
PASS, LOSE_REQUEST, LOSE_REPLY = "pass", "lose the request", "lose the reply"


class Wire:
    """fate_of() gets the bytes of each round trip, and says what becomes of it."""

    def __init__(self, folder, server_folder):
        self.fate_of = lambda data: PASS
        self.sent = []
        self.round_trips = 0
        self._server = f"{server_folder}/{SOCKET}"
        self._listener = socket.socket(socket.AF_UNIX)
        self._listener.bind(f"{folder}/{SOCKET}")
        self._listener.listen()
        threading.Thread(target=self._accept, daemon=True).start()

    def once(self, word, fate):
        """For the next round trip that has a word. Returns an event that is set afterwards."""
        has_happened = threading.Event()

        def fate_of(data):
            if word not in data or has_happened.is_set():
                return PASS
            has_happened.set()
            return fate

        self.fate_of = fate_of
        return has_happened

    def go_down(self):
        self.fate_of = lambda data: LOSE_REQUEST

    def come_back(self):
        self.fate_of = lambda data: PASS

    def close(self):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client):
        with client, socket.socket(socket.AF_UNIX) as server, contextlib.suppress(OSError):
            server.connect(self._server)
            self._relay(client, server)
            server.shutdown(socket.SHUT_WR)
            while server.recv(2**16):  # the server finishes what it has got
                pass

    def _relay(self, client, server):
        has_reply = True
        while True:
            source = select.select([client, server], [], [])[0][0]
            data = source.recv(2**20)
            if not data:
                return
            if source is server:
                has_reply = True
                client.sendall(data)
                continue
            self.round_trips += has_reply  # a pipeline has several writes
            has_reply = False
            self.sent.append(data)
            fate = self.fate_of(data)
            if fate != LOSE_REQUEST:
                server.sendall(data)
            if fate != PASS:
                return


@contextlib.contextmanager
def wire_to_server():
    """New connections go through it."""
    with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        wire = Wire(folder, os.environ["PGHOST"])
        django.db.connections.close_all()
        patch.setenv("PGHOST", folder)
        with contextlib.closing(wire):
            yield wire
        django.db.connections.close_all()
