"""Client for the Queen message broker. `AsyncClient` is for asyncio, and `Client` for threads."""

from ._async_worker import AsyncWorker
from ._client import AsyncClient
from ._decoding import Unreadable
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
from ._job_handle import AsyncJobHandle, Cancellation, JobState
from ._keys import KeyBacklog, KeyLimits, KeySettings, Purged
from ._kinds import JobKind, KindHandler
from ._message import Json, Message, Middleware
from ._options import ClientOptions, WorkerOptions
from ._push_items import Pushed
from ._reports import BlockingJob, GroupReport, JobEvent, JobReport, LastError
from ._state import AsyncDeadLetters, AsyncKv, AsyncLock, AsyncLocks, AsyncTimers, Entry, FailedMessage
from ._sync import Client, DeadLetters, JobHandle, Kv, Lock, Locks, Timers
from ._sync_worker import Worker
from ._transaction import TimerKey, Transaction

__all__ = [
    "AsyncClient",
    "AsyncDeadLetters",
    "AsyncJobHandle",
    "AsyncKv",
    "AsyncLock",
    "AsyncLocks",
    "AsyncTimers",
    "AsyncWorker",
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
    "Forbidden",
    "Full",
    "GroupReport",
    "Invalid",
    "Job",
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
