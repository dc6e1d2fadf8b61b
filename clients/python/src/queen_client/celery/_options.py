"""The timeouts that the application has set, and the options of other brokers that have no effect."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from .._errors import Invalid
from .._runtime import log
from . import _apps
from ._settings import TLS_FILES

_CONNECT_TIMEOUTS = ("socket_connect_timeout", "connect_retries_timeout")
_CALL_TIMEOUTS = ("socket_timeout", "read_timeout", "write_timeout")
_OF_KOMBU = ("max_retries", "interval_start", "interval_step", "interval_max", "errback", "callback")
_USED = ("lease", "namespace", "partitions", *_CONNECT_TIMEOUTS, *_CALL_TIMEOUTS, *_OF_KOMBU)
# The default timeouts for a connection. They can be shorter than an election, so they do not count.
_CELERY_DEFAULT = 4
_KOMBU_DEFAULT = 5

_PREFIXES = ("global_keyprefix", "queue_name_prefix")
_REPLACEMENTS = {
    _PREFIXES: (
        "applications on one broker run each other's tasks, unless each has its own `namespace` and queue names"
    ),
    ("visibility_timeout",): "a live worker keeps its tasks, and `lease` sets when those of a dead one return",
    ("priority_steps", "queue_order_strategy", "sep"): "give a queen_key a priority, or a queue its own workers",
    ("master_name", "sentinel_kwargs", "min_other_sentinels"): "list all nodes in broker_url",
    ("deadletter_queue",): "catch the NotFound that a message without a binding raises",
    ("ssl_ca_certs", "ssl_certfile", "ssl_keyfile"): "use that name without `ssl_`",
    ("cert_reqs", "ssl_cert_reqs"): "the certificate is always verified, so name its authority in `ca_certs`",
}
_reported: set[tuple[str, str]] = set()


@dataclass(frozen=True, slots=True)
class Timeouts:
    """In seconds. Any call may have to connect, and connecting is a call, so each stands in for the other."""

    connect: float | None
    call: float | None

    @classmethod
    def of(cls, connection: Any) -> "Timeouts":
        options, general = connection.transport_options, connection.connect_timeout
        if general == _CELERY_DEFAULT or (general == _KOMBU_DEFAULT and not _apps.has_connection_timeout(general)):
            general = None
        connect = shortest(general, *map(options.get, _CONNECT_TIMEOUTS))
        call = shortest(*map(options.get, _CALL_TIMEOUTS))
        return cls(shortest(connect, call), call or connect)


def shortest(*timeouts: Any) -> float | None:
    """A value from the environment or a URL is text."""
    try:
        return min((float(it) for it in timeouts if it and float(it) > 0), default=None)
    except (TypeError, ValueError) as error:
        raise Invalid(f"a timeout must be a number of seconds: {error}") from error


def refuse_prefix(connection: Any) -> None:
    """Refuses to consume for an application that relies on a prefix to keep apart from others."""
    options = connection.transport_options
    prefix = next((it for it in _PREFIXES if options.get(it)), None)
    if prefix and "namespace" not in options:
        raise Invalid(
            f"broker_transport_options has {prefix}, which Queen ignores, so this worker could run the tasks of "
            "another application: set `namespace` there, and give the application its own queue names"
        )


def report_ignored(connection: Any) -> None:
    """Once for each process. A value can be a secret, and is not logged."""
    ignored = [("broker_transport_options", it) for it in connection.transport_options if it not in _USED]
    if isinstance(connection.ssl, Mapping):
        ignored += [("broker_use_ssl", it) for it in connection.ssl if it not in TLS_FILES]
    for setting, option in ignored:
        if (setting, option) not in _reported:
            _reported.add((setting, option))
            advice = next((text for names, text in _REPLACEMENTS.items() if option in names), "remove it")
            log.warning("Queen ignores %r in %s: %s", option, setting, advice)
