"""Replies to one caller, in a partition of its own: to control commands, and from `rpc://`."""

import threading
import time
from abc import ABC, abstractmethod
from collections import deque
from functools import partial

from .._encoding import Query, route
from .._errors import Unavailable
from .._runtime import log
from .._sync import Client
from ._envelope import Envelope
from ._names import GROUP
from ._source import LONG_POLL, POLL_INTERVAL, Received, Wake, pop_ephemeral, unpack_all


class Replies(ABC):
    """One for the process, because Celery reads a reply queue through several connections."""

    def __init__(self, client: Client, queue: str) -> None:
        self._client = client
        self._queue = queue
        self._lock = threading.RLock()
        self._buffers: dict[str, deque[Envelope]] = {}
        # The consumers that wait for each poll in flight.
        self._polls: dict[str, set[ReplySource]] = {}

    def get(self, caller: str) -> Received | None:
        if caller not in self._buffers:
            self._fetch(caller, {})
        return self._buffered(caller)

    def take(self, source: "ReplySource") -> Received | None:
        """Starts a poll if nothing is buffered, so a caller that does not wait costs nothing."""
        with self._lock:
            if received := self._buffered(source.caller):
                return received
            if source.caller not in self._polls:
                threading.Thread(target=self._poll, args=(source.caller,), name="queen-replies", daemon=True).start()
            self._polls.setdefault(source.caller, set()).add(source)
            return None

    @abstractmethod
    def _fetch(self, caller: str, wait: Query) -> bool:
        """Pops into the buffer. Returns whether there were messages."""

    def _buffered(self, caller: str) -> Received | None:
        with self._lock:
            if (buffer := self._buffers.get(caller)) is None:
                return None
            if len(buffer) == 1:
                del self._buffers[caller]
            return Received(buffer.popleft(), partial(self._put_back, caller))

    def _put_back(self, caller: str, envelope: Envelope) -> None:
        with self._lock:
            self._buffers.setdefault(caller, deque()).appendleft(envelope)

    def _add(self, caller: str, envelopes: list[Envelope]) -> None:
        with self._lock:
            if envelopes:
                self._buffers.setdefault(caller, deque()).extend(envelopes)
            for source in self._polls.get(caller, ()):
                source.wake()

    def _poll(self, caller: str) -> None:
        failure, began = None, time.monotonic()
        try:
            if not self._fetch(caller, LONG_POLL):
                time.sleep(max(began + POLL_INTERVAL - time.monotonic(), 0))
        except Unavailable as error:
            log.warning("cannot read the queue %r, and will try again: %s", self._queue, error)
        except Exception as error:
            failure = error
        with self._lock:
            for source in self._polls.pop(caller):
                source.error = failure
                source.wake()


class CommandReplies(Replies):
    def _fetch(self, caller: str, wait: Query) -> bool:
        payloads = pop_ephemeral(self._client, {"queue": self._queue, "partition": caller, **wait})
        with self._lock:
            # A reply after the command's timeout would stay in the buffer.
            if any(not source.is_stopped for source in self._polls.get(caller, ())):
                self._add(caller, unpack_all(self._queue, payloads))
        return bool(payloads)


class TaskResults(Replies):
    def _fetch(self, caller: str, wait: Query) -> bool:
        # With a lease, so that a lost response does not lose results.
        query: Query = {"consumerGroup": GROUP, "subscriptionMode": "all", "leaseSeconds": 5, **wait}
        popped = self._client.request("GET", route("pop", "queue", self._queue, "partition", caller), query=query)
        if not (popped and (messages := popped["messages"])):
            return False
        self._add(caller, unpack_all(self._queue, (message["data"] for message in messages)))
        ack = {field: messages[-1][field] for field in ("transactionId", "partitionId", "leaseId", "consumerGroup")}
        [result] = self._client.request("POST", route("ack"), json=ack | {"status": "completed"}, repeatable=True)
        if not result["success"]:
            log.info("results of the queue %r may be delivered again: %s", self._queue, result["error"])
        return True


class ReplySource:
    def __init__(self, replies: Replies, caller: str, wake: Wake) -> None:
        self.caller = caller
        self.wake = wake
        self.error: Exception | None = None
        self.is_stopped = False
        self._replies = replies

    def take(self) -> Received | None:
        if error := self.error:
            self.error = None
            raise error
        return self._replies.take(self)

    def stop(self) -> None:
        self.is_stopped = True
