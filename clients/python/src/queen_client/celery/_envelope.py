"""The payload of a message: kombu's dictionary of body, headers and properties."""

import base64
import json
from datetime import datetime
from typing import Any

from celery.utils.time import maybe_iso8601, maybe_make_aware
from kombu import compression, serialization
from kombu.utils import json as typed_json

Envelope = dict[str, Any]

# The options of a call or task, which are also properties of the stored message.
KEY = "queen_key"
ORDER = "queen_order"
# A property of a message whose sender has chosen no order, although the task may declare one.
UNORDERED = "queen_unordered"
# A property of an ordered message, which encrypts its retry record.
SECRET = "queen_secret"
# A header that the worker adds. Celery copies it to the task's retry.
DELIVERY = "queen_delivery"
# A field with the headers that strict JSON cannot hold, as text in Python's dialect of JSON.
_EXACT_HEADERS = "exact-headers"

_strict_json = typed_json.JSONEncoder(ensure_ascii=False, allow_nan=False).encode


def pack(message: Envelope, exchange: str, routing_key: str) -> Envelope:
    """A text body stays readable, so that `queen search` and the dashboard show the arguments."""
    body = message["body"]
    properties = message["properties"] | {"delivery_info": {"exchange": exchange, "routing_key": routing_key}}
    properties["body_encoding"] = "utf-8" if isinstance(body, str) else "base64"
    text = body if isinstance(body, str) else base64.b64encode(body).decode()
    headers = dict(message["headers"])
    envelope = message | {"body": text, "headers": headers, "properties": properties}
    if not _is_strict_json(headers):
        exact = {name: value for name, value in headers.items() if not _is_strict_json(value)}
        envelope[_EXACT_HEADERS] = typed_json.dumps(exact)
        headers.update({name: ascii(value) for name, value in exact.items()})
    return envelope


def unpack(data: object) -> Envelope:
    """Restores the types that kombu adds to JSON. Raises ValueError for any other payload."""
    try:
        envelope: Envelope = typed_json.loads(json.dumps(data))
        if not all(isinstance(it, dict) for it in (envelope["headers"], envelope["properties"]["delivery_info"])):
            raise TypeError("headers and delivery_info must be objects")
        if exact := envelope.pop(_EXACT_HEADERS, None):
            envelope["headers"].update(typed_json.loads(exact))
        envelope["body"] = _body(envelope)
        envelope["properties"].pop("body_encoding", None)
    except (LookupError, TypeError, ValueError, AttributeError, ArithmeticError) as error:
        raise ValueError(f"the payload is not a Celery message: {error!r}") from error
    return envelope


def decode_own(envelope: Envelope) -> Any:
    """Only for a message that this process has just serialized, because it may be a pickle."""
    body, kind = _body(envelope), envelope["content-type"]
    if method := envelope["headers"].get("compression"):
        body = compression.decompress(body, method)
    return serialization.loads(body, kind, envelope["content-encoding"], accept=[kind])


def eta(envelope: Envelope) -> datetime | None:
    """None also for an invalid time, which the worker then reports."""
    if not (text := envelope["headers"].get("eta")):
        return None
    try:
        due: datetime = maybe_make_aware(maybe_iso8601(text))
    except (AttributeError, TypeError, ValueError, OverflowError):
        return None
    return due


def _is_strict_json(value: object) -> bool:
    """False for an infinite number, and for a lone surrogate, as in the `argsrepr` of a file name."""
    try:
        _strict_json(value).encode()
    except ValueError:
        return False
    return True


def _body(envelope: Envelope) -> bytes:
    text: str = envelope["body"]
    return base64.b64decode(text) if envelope["properties"].get("body_encoding") == "base64" else text.encode()
