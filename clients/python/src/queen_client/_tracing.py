"""Continues a trace from producer to handler, if OpenTelemetry is installed."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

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


@contextmanager
def consumer_span(queue: str, group: str, partition: str, message: str, headers: Mapping[str, str]) -> Iterator[None]:
    attributes = {
        "messaging.system": "queen",
        "messaging.operation.type": "process",
        "messaging.destination.name": queue,
        "messaging.destination.partition.id": partition,
        "messaging.consumer.group.name": group,
        "messaging.message.id": message,
    }
    # Attached, not only passed as the parent, so that the handler also sees the baggage.
    token = context.attach(propagate.extract(headers))
    try:
        with _TRACER.start_as_current_span(f"process {queue}", kind=trace.SpanKind.CONSUMER, attributes=attributes):
            yield
    finally:
        context.detach(token)
