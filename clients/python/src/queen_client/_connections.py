"""Keeps connections open between requests.

The pool of httpx compares all its connections with each other for every request, which dominates the CPU time with a
hundred of them. Each concurrent request therefore gets an httpx client of its own.
"""

import os
import re
import socket
import ssl

import httpx

_IDLE_MAX = 256


class Connections:
    def __init__(self, tls: ssl.SSLContext | None) -> None:
        # Shared, because loading the certificates is slow.
        self._tls = tls or httpx.create_ssl_context()
        self._idle: list[httpx.AsyncClient] = []
        self.is_closed = False

    async def request(
        self, method: str, url: str, body: bytes | None, headers: dict[str, str] | None, timeout: httpx.Timeout
    ) -> httpx.Response:
        client = self._idle.pop() if self._idle else self._create()
        try:
            return await client.request(method, url, content=body, headers=headers, timeout=timeout)
        finally:
            if self.is_closed or len(self._idle) == _IDLE_MAX:
                await client.aclose()
            else:
                self._idle.append(client)

    async def close(self) -> None:
        self.is_closed = True
        while self._idle:
            await self._idle.pop().aclose()

    def _create(self) -> httpx.AsyncClient:
        host = re.sub(r"[^!-~]", "_", socket.gethostname())[:112]
        headers = {"content-type": "application/json", "x-queen-consumer": f"{host}:{os.getpid()}"}
        return httpx.AsyncClient(headers=headers, verify=self._tls, follow_redirects=False)
