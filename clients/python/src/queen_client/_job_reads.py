"""Reads jobs. The callers that wait for results share a few long polls (rule D3)."""

import math
from collections import OrderedDict
from dataclasses import dataclass
from time import monotonic
from typing import Any

from ._encoding import encode, route
from ._errors import Closed, NoResult, QueenError, Unavailable, refusal
from ._job_address import JobAddress
from ._runtime import Signal
from ._transport import Progress, Request, Transport
from ._version import VersionCheck

# The broker's answer about one job.
JobEntry = dict[str, Any]

_PATH = route("jobs", "read")
_JOBS_MAX = 200
_LONG_POLLS_MAX = 4
_LONG_WAIT = 10.0
# One further poll rotates through the other jobs. A new wait may have to await its end.
_SHORT_WAIT = 0.5
_ROTATION_WAIT = 0.1


def read_request(jobs: list[dict[str, Any]], wait: float = 0) -> Request[list[JobEntry]]:
    def parse(body: Any) -> list[JobEntry]:
        return [{**it, "status": int(it["status"])} for _, it in zip(jobs, body["jobs"], strict=True)]

    body = encode({"jobs": jobs, "waitMs": math.ceil(wait * 1000)})
    request = Request("POST", _PATH, body, parse, poll_length=wait, version_check=VersionCheck.ENQUEUE)
    request.value_fields = ('"result"', '"progress"')
    return request


def refusal_of(entry: JobEntry) -> QueenError:
    return refusal(entry["status"], entry.get("code"), entry.get("error", "the job cannot be read"))


@dataclass(slots=True, eq=False)
class _Waiter:
    address: JobAddress
    group: str
    end: float
    keeps_digits: bool
    wakeup: Signal
    outcome: JobEntry | QueenError | None = None
    was_read: bool = False
    # Of the request that has it.
    progress: Progress | None = None

    def finish(self, outcome: JobEntry | QueenError) -> None:
        self.outcome = self.outcome or outcome
        self.wakeup.set()


class JobWaits:
    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._waiters: set[_Waiter] = set()
        # Those that are in no request. New ones come first.
        self._idle: OrderedDict[_Waiter, None] = OrderedDict()
        self._long_polls = transport.runtime.tasks(self._poll_ended)
        self._short_poll = transport.runtime.tasks(self._poll_ended)
        # Whether a poll has been spawned and has not taken its jobs yet.
        self._is_poll_due = False

    async def wait(self, address: JobAddress, group: str, timeout: float, keeps_digits: bool) -> JobEntry:
        """Returns the entry of the job once it has ended."""
        # Text that cannot be encoded must not reach a shared request.
        encode(address.read_fields(group))
        waiter = _Waiter(address, group, monotonic() + timeout, keeps_digits, self._transport.runtime.signal())
        try:
            self._waiters.add(waiter)
            self._idle[waiter] = None
            self._idle.move_to_end(waiter, last=False)
            self._dispatch()
            # Even a timeout of 0 gets one read.
            while waiter.outcome is None and (left := waiter.end + (not waiter.was_read) - monotonic()) > 0:
                await waiter.wakeup.wait(left)
        finally:
            self._leave(waiter)
        if waiter.outcome is None:
            raise NoResult(f"no result within {timeout} s: the job has not ended")
        if isinstance(waiter.outcome, QueenError):
            raise waiter.outcome
        return waiter.outcome

    def close(self) -> None:
        self._fail_all(Closed, "the client is closed")
        self._long_polls.close()
        self._short_poll.close()

    def _leave(self, waiter: _Waiter) -> None:
        self._waiters.discard(waiter)
        self._idle.pop(waiter, None)
        if (progress := waiter.progress) and progress.connection and not progress.is_wanted():
            progress.connection.abort()

    def _fail_all(self, kind: type[QueenError], message: str) -> None:
        self._idle.clear()
        for waiter in self._waiters:
            waiter.finish(kind(message))

    def _dispatch(self) -> None:
        """A poll takes its jobs only when it runs, so that those of other callers can join them."""
        is_long = self._long_polls.running < _LONG_POLLS_MAX
        if self._idle and not self._is_poll_due and (is_long or not self._short_poll.running):
            (self._long_polls if is_long else self._short_poll).spawn(self._poll(is_long))
            self._is_poll_due = True

    def _poll_ended(self, error: BaseException | None) -> None:
        if error:
            self._is_poll_due = False
            self._fail_all(QueenError, f"cannot read the result: {error!r}")
        self._dispatch()

    async def _poll(self, is_long: bool) -> None:
        self._is_poll_due = False
        if not (batch := [self._idle.popitem(last=False)[0] for _ in range(min(len(self._idle), _JOBS_MAX))]):
            return
        self._dispatch()
        began = monotonic()
        wait = max(min(_LONG_WAIT if is_long else self._short_wait(), min(it.end for it in batch) - began), 0)
        await self._read(batch, wait)
        waiting = [it for it in batch if it in self._waiters and it.outcome is None]
        # A node that is stopping or has too many waits responds at once.
        if len(waiting) == len(batch) and (pause := began + min(wait, _ROTATION_WAIT) - monotonic()) > 0:
            await self._transport.runtime.sleep(pause)
        for waiter in waiting:
            if waiter in self._waiters and waiter.outcome is None and (monotonic() < waiter.end or not waiter.was_read):
                self._idle[waiter] = None

    def _short_wait(self) -> float:
        if not self._idle:
            return _SHORT_WAIT
        return _ROTATION_WAIT if next(iter(self._idle)).was_read else 0

    async def _read(self, batch: list[_Waiter], wait: float) -> None:
        transport, progress = self._transport, Progress(lambda: not self._waiters.isdisjoint(batch))
        request = read_request([it.address.read_fields(it.group) | {"result": True} for it in batch], wait)
        request.timeout, request.keeps_digits = wait + transport.timeout, any(it.keeps_digits for it in batch)
        # The deadline leaves an attempt on each node its whole timeout.
        deadline = monotonic() + request.timeout * transport.node_count
        for waiter in batch:
            waiter.progress = progress
        try:
            entries = (await transport.send(request, deadline, progress=progress)).value
        except Unavailable:
            # Each caller waits out an outage until its own timeout.
            return
        except QueenError as error:
            for waiter in batch:
                waiter.finish(type(error)(str(error), status=error.status, code=error.code))
            return
        for waiter, entry in zip(batch, entries, strict=True):
            waiter.address.learn(entry)
            if entry["status"] != 200:
                waiter.finish(refusal_of(entry))
            elif entry.get("ended"):
                waiter.finish(entry)
            elif not waiter.was_read:
                waiter.was_read = True
                waiter.wakeup.set()
