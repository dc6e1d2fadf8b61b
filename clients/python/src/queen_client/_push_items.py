"""What the buffer of pushes holds: an encoded message or job, with its route and the reader of its result."""

import math
from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import Any, ClassVar, Protocol

from ._drafts import Draft, replaced_name
from ._encoding import route
from ._errors import Unavailable
from ._job_address import Enqueued
from ._message import Hooks, Message
from ._runtime import Signal
from ._transport import Progress
from ._version import VersionCheck

# A queue, and a partition or a name. The pushes with one key keep their order.
OrderKey = tuple[str, Hashable]


@dataclass(frozen=True, slots=True)
class Pushed:
    """A durable message. If it is a `duplicate`, the partition already had its ID, at this offset."""

    transaction_id: str
    offset: int
    duplicate: bool
    message_id: str = field(default="", compare=False)
    partition: str = field(default="", compare=False)
    queue: str = field(default="", compare=False)


class Result(Protocol):
    """The part of a future that receives the outcome of a push."""

    def done(self) -> bool: ...

    def cancelled(self) -> bool: ...

    def set_result(self, result: Any, /) -> None: ...

    def set_exception(self, error: BaseException, /) -> None: ...


class Push:
    """An encoded message or job until it has its result. Those with the same `path` can share a request."""

    __slots__ = (
        *("key", "body", "transaction_id", "version_check", "result", "is_submitted"),
        *("deadline", "is_uncertain", "progress", "waiter", "failure", "__weakref__"),
    )

    path: ClassVar[str]
    # The field of the request that lists them.
    list_name: ClassVar[bytes]

    def __init__(self, key: OrderKey, body: bytes, transaction_id: str, version_check: VersionCheck) -> None:
        self.key = key
        self.body = body
        self.transaction_id = transaction_id
        self.version_check = version_check
        self.result: Result
        # Whether the caller may never look at the result.
        self.is_submitted = False
        self.deadline = math.inf
        # Whether an attempt of an earlier request may have stored it.
        self.is_uncertain = False
        self.progress: Progress | None = None
        # The transient status after which it waits to be repeated.
        self.failure: Unavailable | None = None
        # Wakes a caller that waits for room, or a thread that waits for the result.
        self.waiter: Signal | None = None

    def may_be_stored(self) -> bool:
        return self.is_uncertain or (self.progress is not None and self.progress.is_uncertain)

    def is_withdrawn(self) -> bool:
        return self.result.cancelled() and not self.may_be_stored()

    @staticmethod
    def results_of(response: Any) -> Any:
        raise NotImplementedError

    def parse(self, result: Any) -> Pushed | Enqueued:
        """Reads a result that is not an error."""
        raise NotImplementedError

    def partition_of(self, result: Any) -> str:
        raise NotImplementedError


class MessagePush(Push):
    __slots__ = ("_partition", "_is_id_generated")

    path = route("push")
    list_name = b"items"

    def __init__(self, hooks: Hooks, message: Message, transaction_id: str, is_id_generated: bool) -> None:
        item = message.fields()
        item["transactionId"] = transaction_id
        check = VersionCheck.LENIENT if "headers" in item else VersionCheck.NONE
        super().__init__((message.queue, message.partition), hooks.encode_message(item), transaction_id, check)
        self._partition = message.partition
        self._is_id_generated = is_id_generated

    @staticmethod
    def results_of(response: Any) -> Any:
        return response

    def parse(self, result: Any) -> Pushed:
        if result["status"] not in ("queued", "duplicate"):
            raise ValueError("unknown status")
        # Only a repetition of this call can have stored a generated ID.
        is_duplicate = result["status"] == "duplicate" and not self._is_id_generated
        message_id = result.get("message_id", "")
        return Pushed(self.transaction_id, result["offset"], is_duplicate, message_id, self._partition, self.key[0])

    def partition_of(self, result: Any) -> str:
        return self._partition


class JobPush(Push):
    __slots__ = ("address",)

    path = route("jobs", "enqueue")
    list_name = b"jobs"

    def __init__(self, hooks: Hooks, draft: Draft) -> None:
        fields = draft.fields()
        fields["idempotencyKey"] = draft.idempotency_key
        super().__init__(_order_key(fields, draft.id), hooks.encode_message(fields), draft.id, VersionCheck.ENQUEUE)
        self.address = draft.address(fields)

    @staticmethod
    def results_of(response: Any) -> Any:
        return response["jobs"]

    def parse(self, result: Any) -> Enqueued:
        return Enqueued.parse(result)

    def partition_of(self, result: Any) -> str:
        return str(result["partition"])


def _order_key(job: dict[str, Any], job_id: str) -> OrderKey:
    key, partition = job.get("key"), job.get("partition")
    if partition is None:
        return job["queue"], (key, job["kind"], replaced_name(job) or job_id)
    # With the usual separator, the job also stays behind the messages that were submitted to its partition.
    return job["queue"], partition if key is None else f"{key}/{partition}"
