"""HTTP/1.1 for both transports: opens connections, and parses responses with httptools."""

import copy
import functools
import os
import re
import socket
import ssl
import threading
from concurrent.futures import Future
from urllib.parse import quote, urlsplit

import certifi
import httptools

from . import _proxy
from ._dial import connect
from ._errors import Invalid

# A firewall or a load balancer can drop an idle connection without telling either side.
IDLE_MAX = 5.0
# A server that refuses a body during its upload resets the connection, which can lose the response.
# A larger body therefore waits for "100 Continue". Shared requests stay below this size.
_UNANNOUNCED_MAX = (1 << 20) + (128 << 10)
_EXPECT = "expect: 100-continue\r\n"


class ConnectError(OSError):
    """No connection was opened, so nothing was sent."""


class Endpoint:
    """A node's URL, and the proxy that the environment names for it."""

    def __init__(self, text: str, tls: ssl.SSLContext | None) -> None:
        try:
            url = urlsplit(text)
            port, self.host = url.port, (url.hostname or "").encode("idna").decode()
        except (ValueError, TypeError, AttributeError) as error:
            raise Invalid(f"invalid URL {text!r}: {error}") from error
        if "@" in url.netloc:
            raise Invalid("a URL cannot contain credentials: pass a token instead")
        if url.scheme not in ("http", "https") or not re.fullmatch("[!-~]+", self.host) or url.query or url.fragment:
            raise Invalid(f"invalid URL {text!r}: expected one such as http://localhost:6632")
        self.url = text.rstrip("/")
        self.is_secure = url.scheme == "https"
        self._port = port or (443 if self.is_secure else 80)
        self._tls = tls
        # The file descriptor of the latest TCP connection that `dial` has opened.
        self.descriptor: int | None = None
        self._bracketed_host = f"[{self.host}]" if ":" in self.host else self.host
        authority = self._bracketed_host + (f":{port}" if port else "")
        self._prefix = escape(url.path.rstrip("/"))
        self._proxy = _proxy.from_environment(url.scheme, self.host, authority)
        self._headers = f"host: {authority}\r\nuser-agent: queen-client-python\r\ncontent-type: application/json\r\n"
        # Without it, a proxy may choose any encoding.
        self._headers += "accept-encoding: identity\r\n"
        if self._proxy and not self.is_secure:
            self._prefix = f"http://{authority}{self._prefix}"
            self._headers += self._proxy.headers

    def for_one_connection(self) -> "Endpoint":
        """A copy whose `descriptor` no other connection overwrites."""
        return copy.copy(self)

    def tls(self) -> ssl.SSLContext:
        return self._tls or _default_tls()

    def request(self, method: str, path: str, headers: str, body: bytes | None) -> bytes:
        length = "" if body is None and method == "GET" else f"content-length: {len(body or b'')}\r\n"
        if body and len(body) > _UNANNOUNCED_MAX:
            length += _EXPECT
        head = f"{method} {self._prefix}{path} HTTP/1.1\r\n{self._headers}{headers}{length}\r\n".encode()
        return head + body if body else head

    def dial(self, timeout: float) -> socket.socket:
        """Opens a TCP connection, through the proxy if there is one."""
        proxy = self._proxy
        opened = connect((proxy.host, proxy.port) if proxy else (self.host, self._port), timeout)
        self.descriptor = opened.fileno()
        try:
            opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if proxy and proxy.is_secure:
                opened = proxy.secure(opened, _default_tls(), timeout)
            if proxy and self.is_secure:
                proxy.tunnel(opened, f"{self._bracketed_host}:{self._port}")
        except BaseException:
            opened.close()
            raise
        return opened

    def dial_in_thread(self, timeout: float) -> Future[socket.socket]:
        """A name lookup has no timeout, and the application can occupy every thread of a shared pool."""
        result: Future[socket.socket] = Future()

        def dial() -> None:
            try:
                opened = self.dial(timeout)
            except Exception as error:
                if result.set_running_or_notify_cancel():
                    result.set_exception(error)
            else:
                if result.set_running_or_notify_cancel():
                    result.set_result(opened)
                else:
                    opened.close()

        try:
            threading.Thread(target=dial, name="queen-connect", daemon=True).start()
        except RuntimeError:
            # The interpreter is shutting down.
            dial()
        return result


class HttpResponse:
    """Parses one response. The `on_` methods are the callbacks of httptools."""

    def __init__(self, request: bytes) -> None:
        self.status = 0
        self.headers: list[tuple[bytes, bytes]] = []
        self.is_complete = False
        self.keeps_alive = False
        self._chunks: list[bytes] = []
        self._is_head = request.startswith(b"HEAD ")
        self._parser = httptools.HttpResponseParser(self)

    def feed(self, data: bytes) -> None:
        """Empty data is the end of the stream."""
        if not data:
            is_delimited = self.values(b"content-length") or self.values(b"transfer-encoding")
            if self.status < 200 or is_delimited:
                raise ConnectionResetError("the connection was closed before the end of the response")
            self.is_complete = True
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserCallbackError as error:
            # A signal handler has raised it in a callback.
            raise (error.__context__ or error) from None
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            raise OSError(f"the response is not HTTP: {error}") from error
        if self.is_complete:
            # The parser refers to this object, and only the cycle collector would free the two.
            del self._parser

    def body(self) -> bytes:
        return b"".join(self._chunks)

    def values(self, name: bytes) -> list[str]:
        return [value.decode(errors="replace") for found, value in self.headers if found == name]

    def on_header(self, name: bytes, value: bytes) -> None:
        self.headers.append((name.lower(), value))

    def on_headers_complete(self) -> None:
        self.status = self._parser.get_status_code()
        self.is_complete = self._is_head

    def on_body(self, body: bytes) -> None:
        self._chunks.append(body)

    def on_message_complete(self) -> None:
        self.is_complete = self.status >= 200
        self.keeps_alive = self._parser.should_keep_alive()


def announcement(request: bytes) -> bytes:
    """The head of a request whose body waits for "100 Continue". Empty for any other."""
    if len(request) <= _UNANNOUNCED_MAX:
        return b""
    head = request[: request.index(b"\r\n\r\n") + 4]
    return head if head.endswith(f"{_EXPECT}\r\n".encode()) else b""


def continue_timeout(timeout: float) -> float:
    """A proxy may ignore the expectation, so the body is sent after this time anyway."""
    return min(timeout / 4, 1.0)


def escape(path: str) -> str:
    """Percent-encodes what a request line cannot contain."""
    return quote(path, safe="%/?&=:+,;@!$'()*[]")


# Distinguishes containers that have the same host name and process ID.
_INSTANCE: str = os.urandom(3).hex()


def consumer_name() -> str:
    host = re.sub(r"[^!-~]", "_", socket.gethostname())[:112]
    pid = os.getpid()
    return f"{host}:{pid}:{_INSTANCE}" if host == "localhost" or pid < 100 else f"{host}:{pid}"


def consumer_header() -> str:
    return f"x-queen-consumer: {consumer_name()}\r\n"


def _default_tls() -> ssl.SSLContext:
    return _load_tls(os.environ.get("SSL_CERT_FILE"), os.environ.get("SSL_CERT_DIR"), ssl.SSLContext)


@functools.cache
def _load_tls(file: str | None, directory: str | None, _kind: object) -> ssl.SSLContext:
    """`_kind` changes when gevent patches `ssl`. A context from before that would block every greenlet."""
    if directory and not file:
        return ssl.create_default_context(capath=directory)
    return ssl.create_default_context(cafile=file or certifi.where())
