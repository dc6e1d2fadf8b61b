"""A proxy for one node, which can lose acks or their responses."""

import json
import socket
import threading
from contextlib import suppress

ROLLBACK = {"success": False, "reason": "too_large", "error": "no room"}
# For a transaction with or without a pop.
NO_ROOM = json.dumps({**ROLLBACK, "result": ROLLBACK, "next": None}).encode()


class LossyProxy:
    def __init__(self, url):
        # None, "requests" or "responses".
        self.loses = None
        self.lost = 0
        # Acks that use no idempotency key, which the broker would keep for an hour.
        self.receipts = 0
        # Whether it responds like a node that has no room for idempotency keys.
        self.refuses_keys = False
        # A part of the path of a route that it refuses, and the requests for it.
        self.refuses = None
        self.refusals = 0
        # The latest that was lost as a request.
        self.ack = None
        self._port = int(url.rsplit(":", 1)[1])
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self._listener.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self):
        with self._listener, suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)

    def _accept(self):
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                node, is_ack = socket.create_connection(("127.0.0.1", self._port)), threading.Event()
                for direction in ((client, node, "requests"), (node, client, "responses")):
                    threading.Thread(target=self._copy, args=(*direction, is_ack), daemon=True).start()

    def _copy(self, source, target, kind, is_ack):
        with source, suppress(OSError):
            try:
                while data := source.recv(1 << 16):
                    if kind == "requests":
                        (is_ack.set if b'"completed"' in data else is_ack.clear)()
                        self.receipts += is_ack.is_set() and b"idempotencyKey" not in data
                    if self.refuses and self.refuses in data:
                        source.sendall(b'HTTP/1.1 403 Forbidden\r\ncontent-length: 14\r\n\r\n{"error":"no"}')
                        self.refusals += 1
                        continue
                    if self.refuses_keys and is_ack.is_set() and b"idempotencyKey" in data:
                        source.sendall(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%s" % (len(NO_ROOM), NO_ROOM))
                        continue
                    if self.loses == kind and is_ack.is_set():
                        if kind == "requests":
                            body = json.loads(data.split(b"\r\n\r\n")[-1])
                            self.ack = (body.get("operations") or body["acknowledgments"])[0]
                        self.lost += 1
                        break
                    target.sendall(data)
            finally:
                target.shutdown(socket.SHUT_RDWR)
