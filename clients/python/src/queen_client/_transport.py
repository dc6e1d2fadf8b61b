"""Sends a request until a node carries it out: failover, backoff, tokens and warnings (rules R1 to R6)."""

import asyncio
import inspect
import logging
import random
import re
import ssl
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from email.utils import mktime_tz, parsedate_tz
from time import monotonic
from typing import Any, Generic, TypeVar

import httpx

from ._connections import Connections
from ._errors import Closed, Invalid, QueenError, Unauthorized, Unavailable, refusal

T = TypeVar("T")
Token = str | Callable[[], str | Awaitable[str]]

log = logging.getLogger("queen_client")

_PAUSE_MIN = 0.05
_PAUSE_MAX = 5.0
# An attempt that starts just before the deadline still gets a chance. Cutting it short would only hide its outcome.
_ATTEMPT_MIN = 1.0
_WARNINGS_MAX = 256
_IDEMPOTENCY_VERSION = 8
_REPORT_INTERVAL = 60.0
# Codes of 5xx responses with which the broker says that it has changed nothing.
_NOT_APPLIED = ("standby", "storage_full")


@dataclass(frozen=True, slots=True)
class Request(Generic[T]):
    method: str
    path: str
    body: bytes | None
    # Raises LookupError, TypeError or ValueError if the JSON is not what the broker sends.
    parse: Callable[[Any], T]
    # Replaces the client's timeout for one attempt.
    timeout: float | None = None
    is_repeatable: bool = True
    # Sent instead of this request after the first attempt.
    then: "Request[T] | None" = None


@dataclass(frozen=True, slots=True)
class Response(Generic[T]):
    value: T
    # When the successful attempt began.
    sent_at: float
    # Whether an earlier attempt may have taken effect.
    is_repetition: bool


@dataclass(slots=True)
class Backoff:
    """Pauses each time that all URLs have failed."""

    longest: float = _PAUSE_MAX
    failures: int = 0
    resume_at: float = 0.0

    def fail(self, urls: int) -> None:
        self.failures += 1
        rounds, rest = divmod(self.failures, urls)
        if rest == 0:
            pause = min(_PAUSE_MIN * 2 ** min(rounds, 16), self.longest)
            self.resume_at = monotonic() + random.uniform(pause / 2, pause)


@dataclass(slots=True)
class _Node:
    url: str
    not_before: float = 0.0
    report_at: float = 0.0


class _Tokens:
    """Caches the callback's token. Concurrent requests share one call."""

    def __init__(self, source: Token) -> None:
        self._source = source
        self._current: asyncio.Task[str] | None = None

    def current(self) -> asyncio.Task[str]:
        if self._current is None:
            self._current = asyncio.create_task(self._fetch())
        return self._current

    def discard(self, token: asyncio.Task[str] | None) -> None:
        if self._current is token:
            self._current = None

    async def _fetch(self) -> str:
        try:
            token = self._source() if callable(self._source) else self._source
            token = await token if inspect.isawaitable(token) else token
        except Exception as error:
            raise Unavailable(f"the token callback failed: {error!r}") from error
        if not isinstance(token, str) or not re.fullmatch(r"[ -~]+", token.strip()):
            raise Unauthorized("the token must be a non-empty string of printable ASCII characters")
        return token.strip()


class Transport:
    def __init__(
        self, urls: Sequence[str], token: Token | None, timeout: float, deadline: float, tls: ssl.SSLContext | None
    ) -> None:
        if not urls:
            raise Invalid("at least one URL is required")
        self.timeout = timeout
        self.deadline = deadline
        self._nodes = [_Node(_base_url(url)) for url in urls]
        self._current = 0
        self._tokens = None if token is None else _Tokens(token)
        self._warnings: dict[str, None] = {}
        self._http = Connections(tls)
        self._has_idempotency = False

    async def close(self) -> None:
        await self._http.close()

    async def call(self, request: Request[T]) -> T:
        return (await self.send(request)).value

    async def require_idempotency(self) -> None:
        """Refuses a broker that would ignore an idempotency key, and so commit a repeated transaction twice."""
        if self._has_idempotency:
            return
        try:
            version = await self.call(Request("GET", "/health", None, lambda body: int(body["raft"]["kinds"])))
        except QueenError as error:
            error.may_have_taken_effect = False
            raise
        if version < _IDEMPOTENCY_VERSION:
            raise Invalid("this write needs cluster version 8: upgrade every node first", code="cluster_version")
        self._has_idempotency = True

    async def send(
        self, request: Request[T], deadline: float | None = None, backoff: Backoff | None = None
    ) -> Response[T]:
        """Repeats the request after transient failures, until `deadline` on the monotonic clock."""
        deadline = monotonic() + self.deadline if deadline is None else deadline
        backoff = backoff or Backoff()
        last: QueenError | None = None
        is_uncertain = is_token_new = False
        while node := await self._next_node(deadline, backoff):
            sent_at = monotonic()
            timeout = min(request.timeout or self.timeout, max(deadline - sent_at, _ATTEMPT_MIN))
            try:
                value = await self._attempt(node, request, timeout)
            except Unavailable as error:
                last, is_token_new = error, False
                is_uncertain |= error.may_have_taken_effect
                self._note_failure(node, error, backoff)
                if is_uncertain and not request.is_repeatable:
                    break
            except QueenError as error:
                if error.status != 401 or is_token_new or self._tokens is None:
                    error.may_have_taken_effect = is_uncertain
                    raise
                last, is_token_new = error, True
            else:
                backoff.failures = 0
                return Response(value, sent_at, is_uncertain)
            request = request.then or request
        outcome = "it may have taken effect" if is_uncertain else "it had no effect"
        raise Unavailable(
            f"the call failed, and {outcome}: {last or 'its deadline passed before it could be sent'}",
            status=last.status if last else None,
            code=last.code if last else None,
            may_have_taken_effect=is_uncertain,
        ) from last

    async def _next_node(self, deadline: float, backoff: Backoff) -> _Node | None:
        while (now := monotonic()) < deadline:
            if self._http.is_closed:
                return self._nodes[0]
            node = self._nodes[self._current]
            start = max(node.not_before, backoff.resume_at)
            if start <= now:
                return node
            # In steps, because another call can select another node meanwhile.
            await asyncio.sleep(min(start - now, deadline - now, 0.25))
        return None

    def _note_failure(self, node: _Node, error: Unavailable, backoff: Backoff) -> None:
        now, total = monotonic(), len(self._nodes)
        if now >= node.report_at:
            node.report_at = now + _REPORT_INTERVAL
            log.warning("request failed: %s", error)
        if error.status == 429:
            backoff.fail(1)
            return
        backoff.fail(total)
        if node is self._nodes[self._current]:
            following = [(self._current + step) % total for step in range(1, total + 1)]
            self._current = min(following, key=lambda index: max(self._nodes[index].not_before, now))

    async def _attempt(self, node: _Node, request: Request[T], timeout: float) -> T:
        if self._http.is_closed:
            raise Closed("the client is closed")
        token = self._tokens.current() if self._tokens else None
        keeps_token = False
        try:
            headers = {"authorization": f"Bearer {await _wait_for_token(token, self.timeout)}"} if token else None
            keeps_token = True
            response = await self._exchange(node, request, headers, timeout)
            keeps_token = response.status_code != 401
        finally:
            if self._tokens and not keeps_token:
                self._tokens.discard(token)
        for warning in response.headers.get_list("queen-warning"):
            self._warn(warning)
        if not response.is_success:
            error = _failure(node.url, response)
            if isinstance(error, Unavailable):
                node.not_before = max(node.not_before, monotonic() + _retry_after(response))
            raise error
        try:
            return request.parse(None if response.status_code == 204 else response.json())
        except (LookupError, TypeError, ValueError) as cause:
            message = f"{node.url} sent a response that is not the broker's: {response.text[:200]!r}"
            raise Unavailable(message, status=response.status_code, may_have_taken_effect=True) from cause

    async def _exchange(
        self, node: _Node, request: Request[T], headers: dict[str, str] | None, timeout: float
    ) -> httpx.Response:
        # The timeouts of httpx apply to each read, so they do not limit a slow response. The one for connecting is
        # shorter than the whole, because it proves that nothing was sent.
        limits = httpx.Timeout(timeout, connect=min(timeout, self.timeout) * 0.9)
        try:
            async with asyncio.timeout(timeout):
                return await self._http.request(request.method, node.url + request.path, request.body, headers, limits)
        except httpx.InvalidURL as error:
            raise Invalid(f"invalid request: {error}") from error
        except (httpx.RequestError, OSError) as error:
            is_sent = not isinstance(error, httpx.ConnectError | httpx.ConnectTimeout)
            raise Unavailable(f"no response from {node.url}: {error!r}", may_have_taken_effect=is_sent) from error

    def _warn(self, warning: str) -> None:
        if warning not in self._warnings:
            if len(self._warnings) == _WARNINGS_MAX:
                del self._warnings[next(iter(self._warnings))]
            self._warnings[warning] = None
            log.warning("the broker warns: %s", warning)


async def _wait_for_token(token: asyncio.Task[str], timeout: float) -> str:
    if not token.done():
        await asyncio.wait([token], timeout=timeout)
    if not token.done() or token.cancelled():
        token.cancel()
        raise Unavailable(f"the token callback did not return within {timeout} s")
    return token.result()


def _base_url(text: str) -> str:
    try:
        url = httpx.URL(text)
    except (httpx.InvalidURL, TypeError) as error:
        raise Invalid(f"invalid URL {text!r}: {error}") from error
    if url.userinfo:
        raise Invalid("a URL cannot contain credentials: pass a token instead")
    if url.scheme not in ("http", "https") or not url.host or url.query or url.fragment or (url.port or 0) > 65535:
        raise Invalid(f"invalid URL {text!r}: expected one such as http://localhost:6632")
    return text.rstrip("/")


def _failure(url: str, response: httpx.Response) -> QueenError:
    status = response.status_code
    try:
        body = response.json()
    except ValueError:
        body = None
    if not isinstance(body, dict) or not isinstance(body.get("error"), str):
        message = f"{url} responded {status}: {response.text[:200]!r}"
        # The broker's own 413 is plain text too.
        if status == 413:
            return refusal(status, None, message)
        return Unavailable(message, status=status, may_have_taken_effect=status != 429)
    # The routes of keys, locks and timers have no `code`. They put it in `reason`, or else in `error`.
    code = body.get("code") or body.get("reason") or (body["error"] if "detail" in body else None)
    message = f"{body['error']}: {body['detail']}" if "detail" in body else body["error"]
    if status in (408, 429) or status >= 500:
        is_uncertain = status >= 500 and code not in _NOT_APPLIED
        message = f"{url} responded {status}: {message}"
        return Unavailable(message, status=status, code=code, may_have_taken_effect=is_uncertain)
    return refusal(status, code, message)


def _retry_after(response: httpx.Response) -> float:
    """The header is a number of seconds or a date."""
    text = response.headers.get("retry-after", "")
    if re.fullmatch(r"[0-9]{1,9}(\.[0-9]+)?", text):
        return float(text)
    try:
        date = parsedate_tz(text)
        return mktime_tz(date) - time.time() if date else 0.0
    except (ValueError, OverflowError):
        return 0.0
