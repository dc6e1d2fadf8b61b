"""Continues a trace from producer to handler, if OpenTelemetry is installed."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._job import Job
    from ._message import Message

_PARTITION = "messaging.destination.partition.id"
_ERROR_TYPE = "error.type"

try:
    from opentelemetry import context, propagate, trace
except ImportError:
    IS_INSTALLED = False
else:
    IS_INSTALLED = True
    _TRACER = trace.get_tracer("queen_client")


def inject(headers: dict[str, str]) -> dict[str, str]:
    """Adds the current context, unless the caller passes on a context of its own."""
    if not IS_INSTALLED or "traceparent" in headers:
        return headers
    carrier: dict[str, str] = {}
    propagate.inject(carrier)
    return {**{name.lower(): value for name, value in carrier.items()}, **headers}


def has_provider() -> bool:
    """Whether the application has set up tracing. A span without it would only cost time."""
    return IS_INSTALLED and not isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider)


@contextmanager
def producer_span(message: "Message", transaction_id: str) -> Iterator[None]:
    attributes = _attributes("send", message, transaction_id)
    with _span(f"send {message.queue}", trace.SpanKind.PRODUCER, attributes):
        yield


def note_partition(partition: str) -> None:
    """Inside a producer's span: adds the partition that the broker has named."""
    if has_provider():
        trace.get_current_span().set_attribute(_PARTITION, partition)


@contextmanager
def consumer_span(job: "Job", group: str) -> Iterator[None]:
    attributes = _attributes("process", job, job.transaction_id)
    attributes |= {"messaging.consumer.group.name": group, "messaging.queen.attempt": job.attempt}
    # Attached, not only passed as the parent, so that the handler also sees the baggage.
    token = context.attach(propagate.extract(job.headers))
    try:
        with _span(f"process {job.queue}", trace.SpanKind.CONSUMER, attributes):
            yield
    finally:
        context.detach(token)


def note_failure(error: Exception) -> None:
    """Inside a consumer's span: records a failure that is returned instead of raised."""
    if IS_INSTALLED:
        span = trace.get_current_span()
        span.set_attribute(_ERROR_TYPE, type(error).__qualname__)
        span.set_status(trace.StatusCode.ERROR, f"{type(error).__name__}: {error}")


@contextmanager
def _span(name: str, kind: "trace.SpanKind", attributes: dict[str, str | int]) -> Iterator[None]:
    with _TRACER.start_as_current_span(name, kind=kind, attributes=attributes) as span:
        try:
            yield
        except Exception as error:
            # OpenTelemetry itself records the exception and sets the status.
            span.set_attribute(_ERROR_TYPE, type(error).__qualname__)
            raise


def _attributes(operation: str, message: "Message | Job", transaction_id: str) -> dict[str, str | int]:
    return {
        "messaging.system": "queen",
        "messaging.operation.name": operation,
        "messaging.operation.type": operation,
        "messaging.destination.name": message.queue,
        _PARTITION: message.partition,
        "messaging.message.id": transaction_id,
        **({"queen.job.kind": message.headers["kind"]} if "kind" in message.headers else {}),
    }
