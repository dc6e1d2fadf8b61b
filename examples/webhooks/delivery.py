"""The handler: sends one signed request, and turns its response into the job's outcome."""

import asyncio
import hmac
import json
import logging
import time
from email.utils import parsedate_to_datetime
from typing import NamedTuple

import aiohttp
from endpoints import ENDPOINTS
from events import Event
from queen_client import AsyncClient, DeadLetter, Job, Retry

USER_AGENT = "example-webhooks/1.0"
TIMEOUT_S = 15
TRACE_TIMEOUT_S = 5
RETRY_AFTER_DEFAULT_S = 60
RETRY_AFTER_MAX_S = 3600
# The broker does not limit the retries that delay a key, so the handler must.
THROTTLED_ATTEMPTS_MAX = 20


class Response(NamedTuple):
    status: int
    retry_after: str = ""


class DeliveryError(Exception):
    """The endpoint did not accept the event."""


async def deliver(client: AsyncClient, event: Event, job: Job) -> None:
    # An unknown endpoint is retried, because a newer worker may have it during a deploy.
    endpoint = ENDPOINTS[event.endpoint]
    body = json.dumps(event.body).encode()
    timestamp = str(int(time.time()))
    headers = {
        "Content-Type": "application/json",
        "Idempotency-Key": event.id,
        "Webhook-Timestamp": timestamp,
        "Webhook-Signature": sign(endpoint.secret(), event.id, timestamp, body),
    }
    started = time.monotonic()
    response = await post(endpoint.url, headers, body)
    await record(client, job, response.status, time.monotonic() - started)
    if 200 <= response.status < 300:
        return
    error = DeliveryError(f"HTTP {response.status}")
    if response.status == 429 and job.attempt <= THROTTLED_ATTEMPTS_MAX:
        raise Retry(retry_delay_s(response.retry_after), whole_key=True) from error
    if response.status == 410:
        raise DeadLetter("HTTP 410: the endpoint is gone")
    raise error  # The queue's backoff applies.


async def record(client: AsyncClient, job: Job, status: int, duration_s: float) -> None:
    """Adds a response to the job's timeline. A lost trace must not repeat the delivery."""
    try:
        async with asyncio.timeout(TRACE_TIMEOUT_S):
            await client.trace(job, "response", {"status": status, "ms": round(duration_s * 1000)})
    except TimeoutError:
        logging.warning("the trace of %s timed out", job)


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


async def post(url: str, headers: dict[str, str], body: bytes) -> Response:
    """Verifies the certificate, follows no redirect, and does not read the response's body."""
    try:
        # With a session for each request, customers share no cookies and no connection limit.
        async with (
            asyncio.timeout(TIMEOUT_S),
            aiohttp.ClientSession(headers={"User-Agent": USER_AGENT}, auto_decompress=False) as http,
            http.post(url, headers=headers, data=body, allow_redirects=False) as response,
        ):
            return Response(response.status, response.headers.get("Retry-After", ""))
    except TimeoutError:
        raise TimeoutError(f"no response within {TIMEOUT_S} s") from None
    except aiohttp.ClientConnectorError as error:
        raise DeliveryError(str(error)) from None  # It names only the host and the port.
    except (aiohttp.ClientError, ValueError) as error:
        # The dashboard shows a job's error. These can quote the URL, with its password or token.
        raise DeliveryError(type(error).__name__) from None
