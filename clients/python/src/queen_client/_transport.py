"""Sends a request until a node carries it out: failover, backoff, tokens and warnings (rules R1 to R12)."""

import math
import os
import random
import re
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from email.utils import mktime_tz, parsedate_tz
from time import monotonic
from typing import Any, Generic, TypeVar

from ._decoding import VALUE_FIELDS, decode
from ._errors import FULL_CODES, Closed, Full, QueenError, Unavailable, refusal
from ._http import ConnectError, Endpoint, HttpResponse, consumer_header
from ._nodes import Channel, Node, Status
from ._probe import Probe
from ._runtime import Attempt, Connection, Runtime, Signal, warn
from ._tokens import Token, Tokens
from ._turns import Turns
from ._version import VersionCheck, passed_check, too_old

T = TypeVar("T")

PAUSE_MIN = 0.05
PAUSE_MAX = 5.0
# An attempt that starts just before the deadline still gets a chance. Cutting it short would only hide its outcome.
_ATTEMPT_MIN = 1.0
_WARNINGS_MAX = 256
_IDLE_CONNECTIONS_MAX = 256
# For the application's calls, and again for the renewals and acks, which must not wait behind those.
_ATTEMPTS_MAX = 128
# After a deferral, the next request of its sender waits so long.
_DEFERRAL_PAUSE = 0.1
_REPORT_INTERVAL = 60.0
_SEARCH_INTERVAL = 5.0
_SEARCH_TIMEOUT = 1.0
# Codes of 5xx responses with which the broker says that it has changed nothing.
_NOT_APPLIED = ("standby", "storage_full")
# A follower forwards these, and says so in its response.
_LEADER_ROUTES = ("/api/v1/push", "/api/v1/jobs/enqueue", "/api/v1/pop/", "/api/v1/ack", "/api/v1/transaction")


@dataclass(slots=True)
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
    # Further header lines, each with its line ending.
    headers: str = ""
    is_poll: bool = False
    # How long the broker may wait before it responds.
    poll_length: float = 0.0
    # Gives each attempt a pop key, and receives those whose outcome is unknown (rule W24).
    on_lost_pop: Callable[[str], object] | None = None
    version_check: VersionCheck = VersionCheck.LENIENT
    # Whether its response can have numbers that become a `Decimal`.
    keeps_digits: bool = False
    value_fields: tuple[str, ...] = VALUE_FIELDS


@dataclass(slots=True)
class Response(Generic[T]):
    value: T
    # When the successful attempt began.
    sent_at: float
    # Whether an earlier attempt may have taken effect.
    is_repetition: bool


@dataclass(slots=True)
class Backoff:
    """Pauses each time that all URLs have failed."""

    longest: float = PAUSE_MAX
    failures: int = 0
    resume_at: float = 0.0

    def fail(self, urls: int) -> None:
        self.failures += 1
        rounds, rest = divmod(self.failures, urls)
        if rest == 0:
            pause = min(PAUSE_MIN * 2 ** min(rounds, 16), self.longest)
            self.resume_at = monotonic() + random.uniform(pause / 2, pause)


@dataclass(slots=True, eq=False)
class Progress:
    """Lets the sender of a request watch it, and withdraw it."""

    # Asked before each attempt, and during pauses. A request that is no longer wanted raises `Unavailable`.
    is_wanted: Callable[[], bool] = lambda: True
    # Whether an attempt may have taken effect, including one that is running.
    is_uncertain: bool = False
    # The connection of the running attempt.
    connection: Connection | None = None
    # The node, the start and the pop key of the latest attempt.
    node: Node | None = None
    sent_at: float = 0.0
    pop_key: str = ""
    # The latest transient failure.
    failure: Unavailable | None = None
    # Whether the request ends instead of pausing after a transient status, and whether it has (rule R14).
    may_defer: bool = False
    is_deferred: bool = False


class Transport:
    def __init__(
        self, runtime: Runtime, endpoints: Sequence[Endpoint], token: Token | None, timeout: float, deadline: float
    ) -> None:
        self.runtime = runtime
        self.timeout = timeout
        self.deadline = deadline
        self.tokens = None if token is None else Tokens(runtime, token)
        self._nodes = [Node(endpoint) for endpoint in endpoints]
        self.node_count = len(self._nodes)
        self._current = 0
        # How often a failure has moved the client since its last success.
        self._failures = 0
        self._probe = Probe(runtime, self._nodes, self._status, self._move)
        self._call_turns = Turns(runtime, _ATTEMPTS_MAX)
        self._urgent_turns = Turns(runtime, _ATTEMPTS_MAX)
        self._poll_turns = Turns(runtime, math.inf)
        self._consumer = consumer_header()
        self._warnings: dict[str, None] = {}
        self._searches = runtime.tasks(self._search_ended)
        self._search_at = 0.0 if len(endpoints) > 1 else math.inf
        self.is_closed = False
        # Each is set when the client is closed.
        self.wakeups: set[Signal] = set()

    def close(self) -> None:
        self.is_closed = True
        for wakeup in self.wakeups:
            wakeup.set()
        self._searches.close()
        self._probe.close()
        if self.tokens:
            self.tokens.close()
        for node in self._nodes:
            while node.idle:
                node.idle.pop().connection.close()

    def current(self) -> Endpoint:
        return self._nodes[self._current].endpoint

    def has_passed(self, check: VersionCheck) -> bool:
        return self._nodes[self._current].passed_check >= check

    def endpoints(self) -> list[Endpoint]:
        """In the order in which they would be tried."""
        current, *others = self._nodes[self._current :] + self._nodes[: self._current]
        return [node.endpoint for node in (current, *sorted(others, key=lambda node: node.contact.is_avoided()))]

    async def call(self, request: Request[T]) -> T:
        return (await self.send(request)).value

    async def send(
        self,
        request: Request[T],
        deadline: float | None = None,
        backoff: Backoff | None = None,
        progress: Progress | None = None,
    ) -> Response[T]:
        """Repeats the request after transient failures, until `deadline` on the monotonic clock."""
        deadline = monotonic() + self.deadline if deadline is None else deadline
        progress = progress or Progress()
        if request.is_poll or request.poll_length:
            turns = self._poll_turns
        else:
            turns = self._urgent_turns if request.timeout else self._call_turns
        try:
            return await self._send(request, deadline, backoff or Backoff(), progress, turns)
        finally:
            turns.leave(progress)

    async def _send(
        self, request: Request[T], deadline: float, backoff: Backoff, progress: Progress, turns: Turns
    ) -> Response[T]:
        last: QueenError | None = None
        is_uncertain = is_token_new = False
        untried = len(self._nodes)
        # The nodes that this call avoids, although the client has not left them.
        passed: list[Node] = []
        while node := await self._next_node(deadline, backoff, progress, passed, turns):
            sent_at = progress.sent_at = monotonic()
            progress.node = node
            left = deadline - sent_at
            # A node that hangs leaves time for the others.
            share = max(left / untried, min(left, _ATTEMPT_MIN)) if untried > 1 else max(left, _ATTEMPT_MIN)
            attempt, timeout = Attempt(), request.timeout or self.timeout
            try:
                value = await self._attempt(node, request, min(timeout, share), progress, attempt)
            except Unavailable as error:
                last, is_token_new, untried = error, False, untried - 1
                progress.failure = error
                is_uncertain = progress.is_uncertain = is_uncertain or error.may_have_taken_effect
                if request.on_lost_pop and (error.may_have_taken_effect or error.status not in (None, 429)):
                    request.on_lost_pop(progress.pop_key)
                if attempt.is_aborted:
                    passed.clear()
                elif share < timeout and _is_timeout(error):
                    self._report(node, error)
                    self._probe.doubt(node)
                    passed.append(node)
                    if share >= left:
                        break
                # The node is at fault for these, also if the caller has given up meanwhile.
                elif progress.is_wanted() or isinstance(error.__cause__, TimeoutError | ConnectError):
                    self._note_failure(node, error, backoff)
                    if passed and error.status != 429:
                        passed.append(node)
                else:
                    break
                if is_uncertain and not request.is_repeatable:
                    break
                # Without a status, the failure concerns the node, so no other call could pass this one.
                if progress.may_defer and error.status and (untried <= 0 or error.status == 429):
                    progress.is_deferred = True
                    backoff.failures, backoff.resume_at = 0, monotonic() + _DEFERRAL_PAUSE
                    break
            except QueenError as error:
                is_uncertain = progress.is_uncertain = is_uncertain or error.may_have_taken_effect
                if request.on_lost_pop and error.code == "pop_outcome_unknown":
                    request.on_lost_pop(progress.pop_key)
                    backoff.fail(1)
                elif error.status != 401 or is_token_new or self.tokens is None:
                    error.may_have_taken_effect = is_uncertain
                    raise
                last, is_token_new = error, error.status == 401
            except BaseException as error:
                # The caller's own timeout, of asyncio or gevent, looks like any other cancellation.
                if not (isinstance(error, GeneratorExit | KeyboardInterrupt | SystemExit) or request.is_poll):
                    self.check_soon(progress)
                raise
            else:
                backoff.failures = self._failures = 0
                return Response(value, sent_at, is_uncertain)
            request = request.then or request
        raise unavailable(last, is_uncertain)

    async def _next_node(
        self, deadline: float, backoff: Backoff, progress: Progress, passed: list[Node], turns: Turns
    ) -> Node | None:
        while (now := monotonic()) < deadline and progress.is_wanted():
            if self.is_closed:
                return self._nodes[0]
            node = self._nodes[self._current]
            if node in passed:
                node = self._detour(passed)
            start = max(node.not_before, backoff.resume_at)
            # It waits in steps, because another call can select another node meanwhile.
            if start > now:
                turns.leave(progress)
                await self.runtime.sleep(min(start - now, deadline - now, 0.25))
            elif turns.enter(progress):
                return node
            else:
                await turns.wait(progress, min(deadline - now, 0.25))
        return None

    def _detour(self, passed: list[Node]) -> Node:
        """The next node that a call has not passed and the client does not avoid, or else the current one."""
        for node in self._nodes[self._current :] + self._nodes[: self._current]:
            if node not in passed and not node.contact.is_avoided():
                return node
        passed.clear()
        return self._nodes[self._current]

    def _report(self, node: Node, reason: object) -> None:
        if (now := monotonic()) >= node.report_at and not self.is_closed:
            node.report_at = now + _REPORT_INTERVAL
            warn(self.runtime, "request failed: %s", reason)

    def _move(self, old: Node, new: Node) -> None:
        self._report(old, f"no response from {old.endpoint.url}, so {new.endpoint.url} takes its place")
        if old is self._nodes[self._current]:
            self._current = self._nodes.index(new)

    def _note_failure(self, node: Node, error: Unavailable, backoff: Backoff) -> None:
        now, total = monotonic(), len(self._nodes)
        self._report(node, error)
        if error.status == 429:
            backoff.fail(1)
            return
        backoff.fail(total)
        if node is self._nodes[self._current]:
            following = [(self._current + step) % total for step in range(1, total + 1)]
            usable = [index for index in following if not self._nodes[index].contact.is_avoided()]
            self._failures += 1
            eligible = usable if self._failures < len(usable) else following
            self._current = min(eligible, key=lambda index: max(self._nodes[index].not_before, now))

    async def _attempt(
        self, node: Node, request: Request[T], timeout: float, progress: Progress, attempt: Attempt
    ) -> T:
        if self.is_closed:
            raise Closed("the client is closed")
        fetch = await self.tokens.get(self.timeout) if self.tokens else None
        headers = f"{self._consumer}authorization: Bearer {fetch.token}\r\n" if fetch else self._consumer
        response = None
        is_unchecked = node.passed_check < request.version_check and request.path != "/health"
        if is_unchecked:
            began = monotonic()
            health = node.endpoint.request("GET", "/health", headers, None)
            response = await self._check_version(node, request, health, timeout, progress, attempt)
            timeout = max(timeout - (monotonic() - began), timeout / 10)
        if response is None:
            if request.on_lost_pop:
                progress.pop_key = os.urandom(16).hex()
                headers += f"queen-pop-key: {progress.pop_key}\r\n"
            data = node.endpoint.request(request.method, request.path, headers + request.headers, request.body)
            try:
                self._probe.watch(attempt, node, request.poll_length)
                response = await self._exchange(node, data, timeout, progress, attempt)
            finally:
                self._probe.forget(attempt)
        if self.tokens and fetch and response.status == 401:
            self.tokens.discard(fetch)
        for warning in response.values(b"queen-warning"):
            self._warn(warning)
        url, text = node.endpoint.url, response.body().decode(errors="replace")
        if not 200 <= response.status < 300:
            error = _failure(url, response.status, text)
            # One queue can cause the code `retry`, so it closes no URL (rule R14).
            if isinstance(error, Unavailable) and (error.status, error.code) != (503, "retry"):
                node.not_before = max(node.not_before, monotonic() + _retry_after(response))
            raise error
        is_forwarded = len(self._nodes) > 1 and bool(response.values(b"queen-forwarded"))
        if request.path.startswith(_LEADER_ROUTES):
            node.is_leader = not is_forwarded
        if is_forwarded and monotonic() >= self._search_at and not self._searches.running:
            self._search_at = monotonic() + _SEARCH_INTERVAL
            self._searches.spawn(self._find_leader(self._current))
        try:
            if response.status == 204:
                value = request.parse(None)
            else:
                value = request.parse(decode(text, keeps_digits=request.keeps_digits, fields=request.value_fields))
        except (LookupError, TypeError, ValueError, RecursionError) as cause:
            message = f"{url} sent a response that is not the broker's: {text[:200]!r}"
            raise Unavailable(message, status=response.status, may_have_taken_effect=True) from cause
        if is_unchecked:
            # The node is up, so a /health without a version was not caused by an outage.
            node.passed_check = max(node.passed_check, request.version_check)
        return value

    async def _check_version(
        self, node: Node, request: Request[T], health: bytes, timeout: float, progress: Progress, attempt: Attempt
    ) -> HttpResponse | None:
        """Returns None if the request may be sent, or a 401 that stands for its response."""
        url, is_strict = node.endpoint.url, request.version_check >= VersionCheck.STRICT
        try:
            self._probe.watch(attempt, node, 0.0)
            response = await self._exchange(node, health, timeout, Progress(progress.is_wanted), attempt)
        except Unavailable as error:
            # A proxy can refuse a path by closing the connection.
            is_cut_off = error.may_have_taken_effect and not (_is_timeout(error) or attempt.is_aborted)
            if is_cut_off and not is_strict:
                return None
            error.may_have_taken_effect = False
            raise
        finally:
            self._probe.forget(attempt)
        if passed := passed_check(url, response.body()):
            node.passed_check = passed
            if passed < request.version_check:
                raise too_old(url, request.version_check)
        elif is_strict and response.status == 401:
            return response
        elif is_strict:
            raise Unavailable(f"this call needs the broker's version, but {url}/health ({response.status}) shows none")
        return None

    def check_soon(self, progress: Progress) -> None:
        """After a caller has given up on a request: leaves its node if that does not serve."""
        if progress.node:
            self._probe.doubt(progress.node)

    async def _find_leader(self, first: int) -> None:
        """Moves to the next URL that leads the same cluster, unless a failure has moved the client meanwhile."""
        own = await self._status_if_any(self._nodes[first])
        for index in [(first + step) % len(self._nodes) for step in range(1, len(self._nodes))] if own else ():
            node = self._nodes[index]
            status = None if node.contact.is_recently_left() else await self._status_if_any(node)
            if own and status and status.is_leader and (status.term, status.link_role) == (own.term, own.link_role):
                self._current = index if self._current == first else self._current
                return

    async def _status_if_any(self, node: Node) -> Status | None:
        """Calls report a node that does not respond, if they ever reach it."""
        with suppress(Unavailable):
            return await self._status(node)
        return None

    async def _status(self, node: Node) -> Status | None:
        """None for a node that does not serve. Raises `Unavailable` if it does not respond."""
        response = await self._health(node)
        try:
            raft = decode(response.body().decode())["raft"]
            link_role = raft.get("link", {}).get("role", "primary")
            status = Status("leader" in raft["role"], raft.get("leader") is not False, int(raft["term"]), link_role)
        except (LookupError, TypeError, ValueError, AttributeError, RecursionError):
            return None
        node.last_status, node.is_leader = status, status.is_leader
        return status if response.status == 200 else None

    async def _health(self, node: Node) -> HttpResponse:
        data = node.endpoint.request("GET", "/health", self._consumer, None)
        return await self._exchange(node, data, _SEARCH_TIMEOUT, Progress(lambda: not self.is_closed), Attempt())

    def _search_ended(self, error: BaseException | None) -> None:
        if isinstance(error, Exception):
            warn(self.runtime, "cannot look for the leader", error=error)

    async def _exchange(
        self, node: Node, data: bytes, timeout: float, progress: Progress, attempt: Attempt
    ) -> HttpResponse:
        channel, is_kept = node.take_idle(), False
        try:
            if channel is None:
                began, endpoint = monotonic(), node.endpoint.for_one_connection()
                try:
                    connection = await self.runtime.connect(endpoint, min(timeout, self.timeout) * 0.9, attempt)
                except OSError as error:
                    raise ConnectError(str(error) or "timed out") from error
                channel = Channel(connection, endpoint.descriptor)
                timeout = max(timeout - (monotonic() - began), timeout / 10)
            if attempt.is_aborted or not progress.is_wanted():
                raise Unavailable("the request was withdrawn")
            progress.connection, progress.is_uncertain = channel.connection, True
            attempt.on_abort(channel.connection.abort)
            self._probe.note_socket(attempt, channel.descriptor)
            response = await channel.connection.exchange(data, timeout)
            node.contact.hear()
            is_kept = response.keeps_alive and len(node.idle) < _IDLE_CONNECTIONS_MAX and not self.is_closed
            return response
        except OSError as error:
            message = f"no response from {node.endpoint.url}: {error!r}"
            raise Unavailable(message, may_have_taken_effect=channel is not None) from error
        finally:
            progress.connection = None
            if channel and is_kept:
                node.idle.append(channel)
            elif channel:
                channel.connection.close()

    def _warn(self, warning: str) -> None:
        if warning not in self._warnings:
            if len(self._warnings) == _WARNINGS_MAX:
                del self._warnings[next(iter(self._warnings))]
            self._warnings[warning] = None
            warn(self.runtime, "the broker warns: %s", warning)


def unavailable(last: QueenError | None, is_uncertain: bool) -> Unavailable:
    """The error of a call that has ended without a decision. `last` is that of its latest attempt."""
    outcome = "it may have taken effect" if is_uncertain else "it had no effect"
    reason = last or f"its deadline passed before {'a response' if is_uncertain else 'it could be sent'}"
    error = Unavailable(f"the call failed, and {outcome}: {reason}", may_have_taken_effect=is_uncertain)
    if last:
        error.status, error.code, error.__cause__ = last.status, last.code, last
    return error


def _is_timeout(error: Unavailable) -> bool:
    cause = error.__cause__
    return isinstance(cause.__cause__ if isinstance(cause, ConnectError) else cause, TimeoutError)


def _failure(url: str, status: int, text: str) -> QueenError:
    try:
        body = decode(text)
    except (ValueError, RecursionError):
        body = None
    return failure(url, status, body, text)


def failure(url: str, status: int, body: object, text: str = "") -> QueenError:
    if not isinstance(body, dict) or not isinstance(body.get("error"), str):
        message = f"{url} responded {status}: {text[:200]!r}"
        # A request that is too large stays so, whoever refuses it. The broker's own 413 is plain text too.
        if status in (413, 414, 431):
            return refusal(status, None, message)
        return Unavailable(message, status=status, may_have_taken_effect=status != 429)
    # The routes of keys, locks and timers have no `code`. They put it in `reason`, or else in `error`.
    code = body.get("code") or body.get("reason") or (body["error"] if "detail" in body else None)
    message = f"{body['error']}: {body['detail']}" if "detail" in body else body["error"]
    if code in FULL_CODES:
        # A request with results may have stored the items of other partitions, so it must not be repeated.
        return Full(message, status=status, code=code, may_have_taken_effect="results" in body or "jobs" in body)
    if status in (408, 429) or status >= 500:
        is_uncertain = status >= 500 and code not in _NOT_APPLIED
        message = f"{url} responded {status}: {message}"
        return Unavailable(message, status=status, code=code, may_have_taken_effect=is_uncertain)
    return refusal(status, code, message)


def _retry_after(response: HttpResponse) -> float:
    """The header is a number of seconds or a date."""
    text = "".join(response.values(b"retry-after")[:1])
    if re.fullmatch(r"[0-9]{1,9}(\.[0-9]+)?", text):
        return float(text)
    try:
        date = parsedate_tz(text)
        return mktime_tz(date) - time.time() if date else 0.0
    except (ValueError, OverflowError):
        return 0.0
