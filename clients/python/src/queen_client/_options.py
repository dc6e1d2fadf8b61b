"""The options of clients and workers, and their validation."""

import math
import ssl
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal, TypedDict

from ._encoding import Encoder, count, name, present, seconds
from ._errors import Invalid
from ._http import Endpoint
from ._message import Hooks, Middleware
from ._tokens import Token
from ._transport import Transport

Start = Literal["earliest", "latest"] | datetime

MESSAGES_MAX = 10_000
_BATCH_PREFETCH = 100


class ClientOptions(TypedDict, total=False):
    """Options of a client, with their defaults."""

    timeout: float
    """Seconds for one attempt (10)."""
    deadline: float
    """Seconds for a call, with its repetitions and its time in the buffer (60)."""
    batch_size: int
    """Pushes, acks or transactions in one request (1,000). 1 turns batching off."""
    buffer_size: int
    """Pushes without a result, beyond which callers wait (10,000)."""
    buffer_bytes: int
    """The same limit in bytes (16 MiB)."""
    tls: ssl.SSLContext | None
    """For a private certificate authority or a client certificate."""
    encoder: Encoder | None
    """Converts a value that JSON has no type for, or returns NotImplemented."""
    middleware: Sequence[Middleware]
    """Code around pushes and handlers, the outermost first."""


class WorkerOptions(TypedDict, total=False):
    """Options of a worker, with their defaults."""

    concurrency: int
    """Jobs that run at once (1). An ordered partition runs one."""
    prefetch: int
    """Messages that a pop takes from each partition (1, or 100 with `pipeline_acks` and for a batch worker)."""
    pipeline_acks: bool
    """Whether the next message of a partition starts before the previous one's ack (False). A crash repeats more."""
    lease: int
    """Length of a lease in seconds (30). It is renewed while a handler runs."""
    where: str | None
    """The group's filter."""
    start: Start
    """Where a new group starts ("earliest"). Without it, a name that looks like a misspelling is refused."""
    time_limit: float | None
    """Seconds after which a handler is cancelled, and its message fails (no limit). A kind's own replaces it."""
    result_ttl: int | None
    """Stores what the handler returns for this many seconds, for `client.result` (not stored)."""
    tracebacks: bool
    """Whether the error that the broker stores has the traceback (False). The log always has it."""
    poll_timeout: float
    """The longest time in seconds that a poll waits for messages (3). Keep it below any proxy's read timeout."""
    stop_timeout: float | None
    """Seconds after which a stop cancels the handlers, and releases their messages (no limit)."""


class ClientSettings:
    def __init__(
        self,
        urls: str | Sequence[str],
        token: Token | None,
        *,
        timeout: float = 10,
        deadline: float = 60,
        batch_size: int = 1000,
        buffer_size: int = 10_000,
        buffer_bytes: int = 16 << 20,
        tls: ssl.SSLContext | None = None,
        encoder: Encoder | None = None,
        middleware: Sequence[Middleware] = (),
    ) -> None:
        urls = [url.strip() for url in urls.split(",")] if isinstance(urls, str) else urls
        if not urls:
            raise Invalid("at least one URL is required")
        self.endpoints = [Endpoint(url, tls) for url in urls]
        self.tls = tls
        self.token = token
        self.timeout = seconds("timeout", timeout)
        self.deadline = seconds("deadline", deadline)
        self.batch_size = count("batch_size", batch_size, 131_072)
        self.buffer_size = count("buffer_size", buffer_size)
        self.buffer_bytes = count("buffer_bytes", buffer_bytes, 2**53)
        self.hooks = Hooks(encoder, middleware)
        self.new_transport: Callable[..., Transport] = Transport


@dataclass(slots=True)
class WorkerSettings:
    queue: str
    group: str
    concurrency: int = 1
    prefetch: int = 1
    lease: int = 30
    where: str | None = None
    start: Start | None = None
    time_limit: float | None = None
    result_ttl: int | None = None
    tracebacks: bool = False
    pipeline_acks: bool = False
    poll_timeout: float = 3
    stop_timeout: float | None = None
    is_batch: bool = False
    # In a worker for kinds of job: the `result_ttl` of each.
    result_ttls: Mapping[str, int | None] | None = None
    # The `time_limit` of those that have their own.
    time_limits: Mapping[str, float] = field(default_factory=dict)
    # Whether the payload of one of them can have a `Decimal`.
    keeps_digits: bool = False

    @classmethod
    def of(cls, queue: str, group: str, options: WorkerOptions, *, is_batch: bool = False) -> "WorkerSettings":
        if is_batch and options.get("result_ttl") is not None:
            raise Invalid("a batch worker stores no results: remove result_ttl, or use a worker")
        if is_batch or options.get("pipeline_acks"):
            options = {"prefetch": _BATCH_PREFETCH, **options}
        return cls(queue, group, **options, is_batch=is_batch)

    def __post_init__(self) -> None:
        name("queue", self.queue)
        count("concurrency", self.concurrency)
        if self.time_limit is not None:
            seconds("time_limit", self.time_limit)
        if self.result_ttl is not None:
            count("result_ttl", self.result_ttl)
        seconds("poll_timeout", self.poll_timeout)
        if self.stop_timeout is not None:
            seconds("stop_timeout", self.stop_timeout, allow_zero=True)
        self.query()

    def result_ttl_of(self, kind: str | None) -> int | None:
        return self.result_ttls.get(kind) if kind and self.result_ttls else self.result_ttl

    def time_limit_of(self, kind: str | None) -> float:
        """Infinite without a limit."""
        return self.time_limits.get(kind or "") or self.time_limit or math.inf

    def all_time_limits(self) -> list[float]:
        return [it for it in (self.time_limit, *self.time_limits.values()) if it]

    def query(self) -> dict[str, Any]:
        """The parameters that all pops have."""
        return {
            "consumerGroup": name("group", self.group),
            "leaseSeconds": count("lease", self.lease),
            "perPartition": count("prefetch", self.prefetch, MESSAGES_MAX),
            **_start("earliest" if self.start is None else self.start),
            **present(where=None if self.where is None else name("where", self.where)),
        }


def _start(start: Start) -> dict[str, str]:
    if isinstance(start, datetime) and start.utcoffset() is not None:
        return {"subscriptionFrom": start.isoformat()}
    if start in ("earliest", "latest"):
        return {"subscriptionMode": "all" if start == "earliest" else "new"}
    raise Invalid(f'start must be "earliest", "latest" or a datetime with a time zone, not {start!r}')
