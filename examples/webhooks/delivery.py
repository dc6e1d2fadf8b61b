"""The handler: sends one signed request, and turns its response into the job's outcome."""

import hmac
import json
import socket
import time
from contextlib import closing
from email.utils import parsedate_to_datetime
from http.client import HTTPConnection, HTTPSConnection
from threading import Timer
from typing import NamedTuple
from urllib.parse import urlsplit, urlunsplit

from endpoints import ENDPOINTS
from queen_client import DeadLetter, Job, Retry

TIMEOUT_S = 15
RETRY_AFTER_DEFAULT_S = 60
RETRY_AFTER_MAX_S = 3600
# The broker does not limit the retries that delay a key, so the handler must.
THROTTLED_ATTEMPTS_MAX = 20


class Response(NamedTuple):
    status: int
    retry_after: str = ""


class DeliveryError(Exception):
    """The endpoint did not accept the event."""


def deliver(job: Job) -> None:
    # An unknown endpoint is retried, because a newer worker may have it during a deploy.
    endpoint = ENDPOINTS[job.partition]
    body = json.dumps(job.data).encode()
    timestamp = str(int(time.time()))
    headers = {
        "Content-Type": "application/json",
        "Idempotency-Key": job.transaction_id,
        "Webhook-Timestamp": timestamp,
        "Webhook-Signature": sign(endpoint.secret(), job.transaction_id, timestamp, body),
    }
    response = post(endpoint.url, headers, body)
    if 200 <= response.status < 300:
        return
    error = DeliveryError(f"HTTP {response.status}")
    if response.status == 429 and job.attempt <= THROTTLED_ATTEMPTS_MAX:
        raise Retry(retry_delay_s(response.retry_after), whole_key=True) from error
    if response.status == 410:
        raise DeadLetter("HTTP 410: the endpoint is gone")
    raise error  # The queue's backoff applies.


def sign(secret: bytes, event_id: str, timestamp: str, body: bytes) -> str:
    return hmac.new(secret, f"{event_id}.{timestamp}.".encode() + body, "sha256").hexdigest()


def retry_delay_s(retry_after: str) -> float:
    """Reads a Retry-After header, which has either seconds or a date."""
    try:
        if retry_after.strip().isdecimal():
            delay_s = float(retry_after)
        else:
            delay_s = parsedate_to_datetime(retry_after).timestamp() - time.time()
    except (ValueError, OverflowError):
        return RETRY_AFTER_DEFAULT_S
    return min(max(delay_s, 1), RETRY_AFTER_MAX_S)


def post(url: str, headers: dict[str, str], body: bytes) -> Response:
    """Verifies the certificate, follows no redirect, and does not read the response's body."""
    parts = urlsplit(url)
    target = urlunsplit(("", "", parts.path or "/", parts.query, ""))
    connect = HTTPSConnection if parts.scheme == "https" else HTTPConnection
    with closing(connect(parts.netloc, timeout=TIMEOUT_S)) as connection:
        connection.connect()
        # A socket's timeout restarts with each read, so it cannot end a response that trickles in.
        deadline = Timer(TIMEOUT_S, connection.sock.shutdown, [socket.SHUT_RDWR])
        started = time.monotonic()
        deadline.start()
        try:
            connection.request("POST", target, body, headers)
            with connection.getresponse() as response:
                return Response(response.status, response.getheader("Retry-After", ""))
        finally:
            deadline.cancel()
            if time.monotonic() - started >= TIMEOUT_S:
                raise TimeoutError(f"no response within {TIMEOUT_S} s")
