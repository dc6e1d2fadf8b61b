"""Reads the nodes, the token and the options from a kombu connection and the environment."""

import ssl
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from kombu.utils.url import parse_url, url_to_parts

from .. import _environment
from .._encoding import count, name
from .._errors import Invalid

DEFAULT_NAMESPACE = "celery"
_DEFAULT_LEASE = 30
_DEFAULT_PORT = 6632
TLS_FILES = ("ca_certs", "certfile", "keyfile")
# With `broker_transport`, a URL can have any scheme.
_TLS_SCHEMES = {"queens", "https", "rediss", "amqps"}


@dataclass(frozen=True, slots=True)
class Settings:
    urls: tuple[str, ...]
    token: str | Callable[[], str] | None = field(repr=False)
    namespace: str
    lease: int = _DEFAULT_LEASE
    ca_certs: str | None = None
    certfile: str | None = None
    keyfile: str | None = None
    partitions: int | None = None

    @classmethod
    def from_env(cls, namespace: str) -> "Settings":
        return cls(tuple(_environment.urls()), _environment.token(), namespace)

    @classmethod
    def of(cls, connection: Any) -> "Settings":
        """All alternates go to one client, which fails over without Celery's reconnection."""
        _parse_url(connection)
        parts = [url_to_parts(url) for url in connection.alt]
        # Celery prints the user name in its banner.
        if connection.userid or any(it.username for it in parts):
            raise Invalid("broker_url has a user name: write a token as queen://:TOKEN@HOST, or set QUEEN_TOKEN")
        if connection.virtual_host.strip("/"):
            raise Invalid("broker_url has a path, but Queen has no virtual hosts: remove it")
        nodes = [(it.hostname, it.port) for it in parts] or [(connection.hostname, connection.port)]
        is_secure = bool(connection.ssl)
        urls = [_url(host, port, is_secure) for host, port in nodes if host] or _environment.urls()
        if is_secure and not all(url.startswith("https://") for url in urls):
            raise Invalid("Celery's settings ask for TLS, so QUEEN_URL must have only https:// URLs")
        if isinstance(connection.ssl, ssl.SSLContext):
            raise Invalid(f"broker_use_ssl must be True, or a dictionary with any of {', '.join(TLS_FILES)}")
        files = connection.ssl if isinstance(connection.ssl, Mapping) else {}
        token = next((it.password for it in parts if it.password), connection.password)
        options = connection.transport_options
        partitions = options.get("partitions")
        return cls(
            tuple(urls),
            token or _environment.token(),
            name("namespace", options.get("namespace", DEFAULT_NAMESPACE)),
            count("lease", options.get("lease", _DEFAULT_LEASE)),
            partitions=None if partitions is None else count("partitions", partitions),
            **{it: files.get(it) for it in TLS_FILES},
        )

    def tls(self) -> ssl.SSLContext | None:
        authorities = self.ca_certs or _environment._variable("QUEEN_CA_FILE") or None
        if not (authorities or self.certfile) or not any(url.startswith("https://") for url in self.urls):
            return None
        try:
            context = ssl.create_default_context(cafile=authorities)
            if self.certfile:
                context.load_cert_chain(self.certfile, self.keyfile)
        except OSError as error:
            files = ", ".join(str(it) for it in (authorities, self.certfile, self.keyfile) if it)
            raise Invalid(f"cannot use the TLS files {files}: {error}") from error
        return context


def _parse_url(connection: Any) -> None:
    """Splits the URL as kombu would, and keeps its scheme as `ssl`, which clones and failovers inherit."""
    urls = [url for url in (connection.hostname, *connection.alt) if "://" in (url or "")]
    schemes = {part for url in urls for part in url.partition("://")[0].strip().lower().split("+")}
    changes = {}
    if connection.hostname in urls:
        fields = parse_url(connection.hostname)
        changes = {key: value for key, value in fields.items() if value is not None and key != "transport"}
        if unknown := changes.keys() - connection._initial_params.keys():
            raise Invalid(f"broker_url has the parameter {min(unknown)!r}: use broker_transport_options")
        changes["hostname"], connection.uri_prefix = fields["hostname"], None
    if _TLS_SCHEMES & {*schemes, connection.transport_cls}:
        changes["ssl"] = changes.get("ssl") or connection.ssl or True
    connection._initial_params.update(changes)
    vars(connection).update(changes)


def _url(host: str, port: int | None, is_secure: bool) -> str:
    host = f"[{host}]" if ":" in host else host
    return f"{'https' if is_secure else 'http'}://{host}:{port or _DEFAULT_PORT}"
