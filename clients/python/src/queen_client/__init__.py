"""Client for the Queen message broker. `AsyncClient` is for asyncio, and `Client` for threads."""

from ._async_worker import AsyncWorker
from ._batches import AsyncBatch, AsyncBatchHandle
from ._client import AsyncClient
from ._decoding import Unreadable
from ._endings import BatchCounts, Failure
from ._errors import (
    Closed,
    Conflict,
    Forbidden,
    Full,
    Invalid,
    JobFailed,
    NoResult,
    NotFound,
    QueenError,
    Unauthorized,
    Unavailable,
)
from ._job import CancelCause, Cancelled, DeadLetter, Job, Retry, TimeLimitExceeded
from ._job_batch import JobBatch
from ._job_handle import AsyncJobHandle, Cancellation, JobState
from ._keys import KeyBacklog, KeyLimits, KeySettings, Purged
from ._kinds import JobKind, KindHandler, Priority
from ._message import Json, Message, Middleware
from ._options import ClientOptions, WorkerOptions
from ._push_items import Pushed
from ._reports import BlockingJob, GroupReport, JobEvent, JobReport, LastError
from ._state import AsyncDeadLetters, AsyncKv, AsyncLock, AsyncLocks, AsyncTimers, Entry, FailedMessage
from ._sync import Batch, BatchHandle, Client, DeadLetters, JobHandle, Kv, Lock, Locks, Timers
from ._sync_worker import Worker
from ._transaction import TimerKey, Transaction

__all__ = [
    "AsyncBatch",
    "AsyncBatchHandle",
    "AsyncClient",
    "AsyncDeadLetters",
    "AsyncJobHandle",
    "AsyncKv",
    "AsyncLock",
    "AsyncLocks",
    "AsyncTimers",
    "AsyncWorker",
    "Batch",
    "BatchCounts",
    "BatchHandle",
    "BlockingJob",
    "CancelCause",
    "Cancellation",
    "Cancelled",
    "Client",
    "ClientOptions",
    "Closed",
    "Conflict",
    "DeadLetter",
    "DeadLetters",
    "Entry",
    "FailedMessage",
    "Failure",
    "Forbidden",
    "Full",
    "GroupReport",
    "Invalid",
    "Job",
    "JobBatch",
    "JobEvent",
    "JobFailed",
    "JobHandle",
    "JobKind",
    "JobReport",
    "JobState",
    "Json",
    "KeyBacklog",
    "KeyLimits",
    "KeySettings",
    "KindHandler",
    "Kv",
    "LastError",
    "Lock",
    "Locks",
    "Message",
    "Middleware",
    "NoResult",
    "NotFound",
    "Priority",
    "Purged",
    "Pushed",
    "QueenError",
    "Retry",
    "TimeLimitExceeded",
    "TimerKey",
    "Timers",
    "Transaction",
    "Unauthorized",
    "Unavailable",
    "Unreadable",
    "Worker",
    "WorkerOptions",
]
