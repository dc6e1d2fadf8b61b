"""The proxy that the environment names for a URL."""

import base64
import http.client
import selectors
import socket
import ssl
import threading
import urllib.request
from dataclasses import dataclass
from urllib.parse import unquote, urlsplit

from ._errors import Invalid

# Larger than a TLS record, so that no decrypted bytes stay behind where a selector cannot see them.
_CHUNK = 1 << 16


@dataclass(frozen=True, slots=True)
class Proxy:
    host: str
    port: int
    is_secure: bool
    headers: str

    def tunnel(self, opened: socket.socket, target: str) -> None:
        """Makes a connection to the proxy lead to `target`, a host and a port."""
        opened.sendall(f"CONNECT {target} HTTP/1.1\r\nhost: {target}\r\n{self.headers}\r\n".encode())
        with http.client.HTTPResponse(opened, method="CONNECT") as response:
            try:
                response.begin()
            except http.client.HTTPException as error:
                raise OSError(f"the proxy's response is invalid: {error!r}") from error
            if not 200 <= response.status < 300:
                raise OSError(f"the proxy responded {response.status} {response.reason}")

    def secure(self, opened: socket.socket, tls: ssl.SSLContext, timeout: float) -> socket.socket:
        """Returns a plain socket that a thread links to the proxy, because a TLS socket cannot be wrapped again."""
        remote = tls.wrap_socket(opened, server_hostname=self.host)
        outer, inner = socket.socketpair()
        outer.settimeout(timeout)
        threading.Thread(target=_relay, args=(inner, remote, timeout), name="queen-proxy", daemon=True).start()
        return outer


def from_environment(scheme: str, host: str, authority: str) -> Proxy | None:
    proxies = urllib.request.getproxies()
    text = proxies.get(scheme) or proxies.get("all")
    # NO_PROXY has IPv6 addresses without brackets.
    if not text or urllib.request.proxy_bypass(authority) or urllib.request.proxy_bypass(host):
        return None
    url = urlsplit(text if "://" in text else f"http://{text}")
    if url.scheme not in ("http", "https") or not url.hostname:
        raise Invalid(f"the environment's proxy for {authority} must be an HTTP(S) proxy, or NO_PROXY must exempt it")
    login = base64.b64encode(unquote(f"{url.username}:{url.password or ''}").encode()).decode()
    headers, is_secure = f"proxy-authorization: Basic {login}\r\n" if url.username else "", url.scheme == "https"
    return Proxy(url.hostname, url.port or (443 if is_secure else 80), is_secure, headers)


def _relay(inner: socket.socket, remote: socket.socket, timeout: float) -> None:
    with inner, remote, selectors.DefaultSelector() as selector:
        selector.register(inner, selectors.EVENT_READ, (inner, remote))
        selector.register(remote, selectors.EVENT_READ, (remote, inner))
        while all(_copy(key.data[0], key.data[1], timeout) for key, _ in selector.select()):
            continue


def _copy(source: socket.socket, target: socket.socket, timeout: float) -> bool:
    """Returns whether both are still open. The request that uses them reports a closed connection."""
    source.settimeout(0)
    target.settimeout(timeout)
    try:
        data = source.recv(_CHUNK)
        target.sendall(data)
    except (ssl.SSLWantReadError, BlockingIOError):
        return True
    except OSError:
        return False
    return bool(data)
