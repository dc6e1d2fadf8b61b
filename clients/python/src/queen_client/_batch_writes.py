"""Encodes a batch's finishing job and its parts, for a client's requests and for a handler's commits."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TypedDict

from ._drafts import Draft
from ._encoding import array, encode, milliseconds, present, seconds
from ._errors import Invalid
from ._kinds import EnqueueOptions, JobKind
from ._message import Hooks

OUTSIDE_BLOCK = "the batch takes parts only inside its `with` block"


class PartOptions(TypedDict, total=False):
    id: str | None
    headers: Mapping[str, str] | None


class BatchOptions(PartOptions, total=False):
    deadline: float | None


class FinishingJob:
    """The job that names a batch. Each write to the batch repeats it."""

    def __init__(self, hooks: Hooks, kind: JobKind[Any, Any], payload: object, options: BatchOptions) -> None:
        _check_names(options, ["id", "headers", "deadline"])
        deadline = options.get("deadline")
        self._deadline_ms = None if deadline is None else milliseconds("deadline", seconds("deadline", deadline))
        draft = _draft(hooks, kind, payload, options, "finish a batch")
        with hooks.pushing(draft.message):
            fields = _with_own_id(draft.fields(), "a batch")
            self._json = hooks.encode_message(fields)
        self.address = draft.address(fields)
        self.address.key = fields.get("key")

    def with_parts(
        self, parts: list[bytes], *, seal: bool, message_id: str | None = None, idempotency_key: str | None = None
    ) -> bytes:
        """The job in the form of the HTTP API."""
        batch = encode(present(seal=seal, deadlineMs=self._deadline_ms, messageId=message_id))
        key = b',"idempotencyKey":%s' % encode(idempotency_key) if idempotency_key else b""
        return b'%s%s,"batch":%s,"parts":%s}}' % (self._json[:-1], key, batch[:-1], array(parts))


def encode_part(hooks: Hooks, kind: JobKind[Any, Any], payload: object, options: PartOptions) -> bytes:
    draft = draft_part(hooks, kind, payload, options)
    with hooks.pushing(draft.message):
        return hooks.encode_message(_with_own_id(draft.fields(), "a part") | {"consumerGroup": kind.group})


def draft_part(hooks: Hooks, kind: JobKind[Any, Any], payload: object, options: PartOptions) -> Draft:
    _check_names(options, ["id", "headers"])
    if kind.group is None:
        raise Invalid(f"the kind {kind.name} names no group, which a part of a batch needs: give it `group`")
    return _draft(hooks, kind, payload, options, "be a part of a batch")


def _draft(hooks: Hooks, kind: JobKind[Any, Any], payload: object, options: PartOptions, role: str) -> Draft:
    if kind.unique or kind.debounce:
        raise Invalid(f"the kind {kind.name} is unique or debounced, so it cannot {role}")
    return Draft(hooks, kind, payload, EnqueueOptions(id=options.get("id"), headers=options.get("headers")))


def _check_names(options: PartOptions, known: list[str]) -> None:
    if unknown := options.keys() - known:
        raise Invalid(f"unknown option {unknown.pop()!r}: use {' or '.join(known)}")


def _with_own_id(fields: dict[str, Any], what: str) -> dict[str, Any]:
    if "transactionId" not in fields:
        raise Invalid(f"{what} needs an ID, so that its producer can run again: pass `id`, or give it to the kind")
    return fields


@dataclass(frozen=True, slots=True)
class BatchWrite:
    """A handler's write to a batch: it opens the batch, and may add a part or seal it."""

    job: FinishingJob
    part: bytes = b""
    seals: bool = False

    def __len__(self) -> int:
        """About the bytes that it adds to a request."""
        return len(self.part or self.job._json)


def merged(operations: Sequence[bytes | BatchWrite]) -> list[bytes]:
    """Makes one operation of all writes to a batch, in the place of the first."""
    batches: dict[FinishingJob, list[BatchWrite]] = {}
    for write in operations:
        if isinstance(write, BatchWrite):
            batches.setdefault(write.job, []).append(write)
    encoded = []
    for operation in operations:
        if isinstance(operation, bytes):
            encoded.append(operation)
        elif writes := batches.pop(operation.job, None):
            parts, seal = [it.part for it in writes if it.part], any(it.seals for it in writes)
            encoded.append(enqueue_operation(operation.job.with_parts(parts, seal=seal)))
    return encoded


def enqueue_operation(job: bytes) -> bytes:
    return b'{"type":"enqueue","jobs":[%s]}' % job
