"""The calls that are the same in both clients."""

import math
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any
from urllib.parse import parse_qsl

from . import _queue_options, _results, _transaction
from ._encoding import DEFAULT_PARTITION, Query, encode, name, route, seconds, with_query
from ._errors import Invalid, NotFound, QueenError
from ._http import consumer_name, escape
from ._job import Job
from ._job_address import Enqueued
from ._job_handle import AsyncJobHandle, Cancellation, handle_of
from ._keys import KeyCalls
from ._push_items import Pushed
from ._reports import JobReport, parse_step
from ._runtime import warn
from ._transaction import TimerKey, Transaction
from ._transport import Request

CLOSE_IN_HANDLER = "a handler cannot close its client, which waits for the handler: call the worker's stop()"


class Calls(KeyCalls):
    async def push_later(
        self,
        queue: str,
        data: object,
        *,
        delay: float | None = None,
        at: datetime | None = None,
        debounce: str | None = None,
        max_wait: float | None = None,
        partition: str = DEFAULT_PARTITION,
        headers: Mapping[str, str] | None = None,
        spread: bool = False,
        key: str | None = None,
        partitions: int | None = None,
        transaction_id: str | None = None,
    ) -> TimerKey:
        """Stores a message that is pushed after `delay` seconds or `at` a time. Returns the key of its timer.

        It replaces a pending message that has the same queue, partition and `debounce` name. With `max_wait`, it is
        pushed at most that many seconds after the first of those.
        """
        writes = self._writes()
        timer = writes.push_later(
            queue,
            data,
            delay=delay,
            at=at,
            debounce=debounce,
            max_wait=max_wait,
            partition=partition,
            headers=headers,
            spread=spread,
            key=key,
            partitions=partitions,
            transaction_id=transaction_id,
        )
        await self._cores().commits.commit(writes)
        return timer

    async def flush(self) -> None:
        """Waits until no push is buffered. Raises the first failure of a `submit` since the previous `flush`."""
        pushes = self._cores().pushes
        await pushes.flush()
        pushes.raise_failure()

    async def result(self, pushed: Pushed | str, group: str, *, timeout: float = 60) -> Any:
        """Waits for what the group's handler returns for a message. `pushed` can also be its `message_id`.

        The worker needs `result_ttl`. Raises `JobFailed` for a dead letter or a cancelled job, and `NoResult` after
        `timeout` seconds. With only an ID, it learns of a failure only if the worker has stored that.
        """
        message_id = name("the message ID", pushed.message_id if isinstance(pushed, Pushed) else pushed)
        key = _results.key(name("group", group), message_id)
        place: dict[str, object] | None = None
        if isinstance(pushed, Pushed) and pushed.queue:
            place = dict(queue=pushed.queue, partition=pushed.partition, offset=pushed.offset, consumerGroup=group)
            place["messageId"] = message_id
        return await self._cores().results.wait(key, place, seconds("timeout", timeout, allow_zero=True))

    async def find_job(self, queue: str, transaction_id: str, *, partition: str | None = None) -> list[JobReport]:
        """Reports what has happened to each job with this ID. `partition` shortens the search.

        It also takes the key that `push_later` has returned. An empty list means that the job was never pushed, or is
        no longer stored.
        """
        jobs = await self._find_job(queue, transaction_id, partition)
        # The broker knows a timer's key only until the timer fires.
        if not jobs and isinstance(transaction_id, TimerKey):
            return await self._find_job(queue, transaction_id.transaction_id, partition)
        return jobs

    async def _find_job(self, queue: str, transaction_id: str, partition: str | None) -> list[JobReport]:
        query = {
            "queue": name("queue", queue),
            "transactionId": name("transaction_id", transaction_id),
            "partition": None if partition is None else name("partition", partition),
        }
        jobs: list[JobReport] = []
        while True:
            request = Request("GET", with_query(route("jobs"), query), None, parse_step)
            found, query["cursor"] = await self._transport.call(request)
            jobs += found
            if query["cursor"] is None:
                return jobs

    async def trace(self, job: Job, event_type: str, data: object = None, *, names: Sequence[str] = ()) -> bool:
        """Adds an entry to the job's timeline now. `names` are further terms to find it by.

        Returns whether it was recorded. A failure is only logged, so that it cannot fail the job.
        """
        fields = {
            "transactionId": job.transaction_id,
            "partitionId": job._partition_id,
            "messageId": job.message_id,
            "consumerGroup": job._group,
            "worker": consumer_name(),
            "eventType": event_type,
            "data": data,
            "traceNames": [names] if isinstance(names, str) else list(names),
        }
        try:
            body = self._cores().settings.hooks.encode(fields)
            request = Request("POST", route("traces"), body, lambda body: body["traceId"], is_repeatable=False)
            await self._transport.call(request)
        except QueenError as error:
            warn(self._transport.runtime, "cannot record a trace of %s: %s", job, error)
            return False
        return True

    async def cancel(self, queue: str, partition: str, transaction_id: str) -> Cancellation | None:
        """Cancels a message for all groups. Returns None if the partition retains no message with this ID.

        A worker that holds the message cancels its handler within 2 seconds, unless that finishes first.
        """
        place = {"queue": name("queue", queue), "partition": name("partition", partition)}
        body = encode(place | {"transactionId": name("transaction_id", transaction_id)})
        try:
            return await self._transport.call(Request("POST", route("cancel"), body, Cancellation._parse))
        except NotFound as error:
            if error.code == "message_not_found":
                return None
            raise

    async def commit(
        self, transaction: Transaction, *, idempotency_key: str | None = None
    ) -> list[AsyncJobHandle[Any]]:
        """Applies all writes once, or none. Raises `Conflict` if a condition fails or a push is a duplicate.

        Returns a handle for each job that the transaction enqueues, in order.
        """
        if isinstance(transaction, Job):
            raise Invalid("a job is committed with its ack, when its handler returns")
        if not _transaction.has_writes(transaction):
            return []
        jobs = list(transaction._enqueued)
        results = await self._cores().commits.commit(transaction, idempotency_key)
        stored = (Enqueued.parse(it) for it in results if it.get("type") == "enqueue")
        return [handle_of(self._cores, kind, address, it) for (kind, address), it in zip(jobs, stored, strict=False)]

    async def configure(self, queue: str, options: Mapping[str, object] | None = None) -> dict[str, Any]:
        """Creates a queue or changes its options, which have the names of the HTTP API. Returns all its options.

        `{"preset": "jobs"}` makes spread jobs independent, and shares the workers' time between their keys.
        An unknown option is `Invalid`, and so is a retention without `retentionEnabled`.
        """
        body = encode({"queue": name("queue", queue), "options": dict(options or {})})
        await _queue_options.check(self._transport, queue, options or {})
        return await self._transport.call(Request("POST", route("configure"), body, lambda body: dict(body["options"])))

    async def request(
        self, method: str, path: str, *, json: object = None, query: Query | None = None, repeatable: bool | None = None
    ) -> Any:
        """Calls any JSON route, and returns its body, or None for 204.

        After an attempt with an unknown outcome, it is sent again only if it is `repeatable`, as a GET is by default.
        """
        if not path.startswith("/") or not (method.isascii() and method.isalpha()):
            raise Invalid(f"invalid request {method!r} {path!r}: expected one such as GET /api/v1/resources/queues")
        body = None if json is None else encode(json)
        repeatable = method.upper() == "GET" if repeatable is None else repeatable
        request = Request(
            method.upper(), with_query(escape(path), query), body, lambda body: body, is_repeatable=repeatable
        )
        request.poll_length = _poll_length(request.path)
        return await self._transport.call(request)


def _poll_length(path: str) -> float:
    """Keeps a long poll from counting as overdue. Without a `timeout`, it lasts as long as its attempt."""
    if "wait=true" not in path:
        return 0.0
    timeout = dict(parse_qsl(path.partition("?")[2])).get("timeout", "")
    return float(timeout) / 1000 if timeout.isdecimal() else math.inf
