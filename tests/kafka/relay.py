"""A relay in front of a broker that holds one request back."""

import socket
import socketserver
import threading
from contextlib import suppress

from nodes import HOST


class Relay(socketserver.ThreadingTCPServer):
    """Keeps the first request with the API key in `held`, and forwards nothing more on its connection."""

    daemon_threads = True

    def __init__(self, key: int) -> None:
        super().__init__((HOST, 0), Connection)
        self.key, self.address = key, f"{HOST}:{self.server_address[1]}"
        self.target = 0
        self.held: bytes | None = None

    def start(self, target: int) -> None:
        self.target = target
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Connection(socketserver.StreamRequestHandler):
    server: Relay

    def handle(self) -> None:
        with socket.create_connection((HOST, self.server.target)) as broker, suppress(OSError):
            threading.Thread(target=self.respond, args=[broker], daemon=True).start()
            while size := self.rfile.read(4):
                frame = size + self.rfile.read(int.from_bytes(size, "big"))
                if self.server.held is None and int.from_bytes(frame[4:6], "big") == self.server.key:
                    self.server.held = frame
                    self.rfile.read()
                else:
                    broker.sendall(frame)

    def respond(self, broker: socket.socket) -> None:
        with suppress(OSError, ValueError):
            while data := broker.recv(1 << 16):
                self.wfile.write(data)
