"""Client for the Queen message broker. `AsyncClient` is for asyncio, and `Client` for threads."""

from ._client import AsyncClient, ClientOptions
from ._errors import Closed, Conflict, Forbidden, Invalid, NotFound, QueenError, Unauthorized, Unavailable
from ._job import Cancelled, DeadLetter, Job, Retry
from ._pushes import Pushed
from ._state import AsyncDeadLetters, AsyncKv, AsyncLock, AsyncLocks, AsyncTimers, Entry, FailedMessage
from ._sync import Client, DeadLetters, Kv, Lock, Locks, Timers, Worker
from ._transaction import Transaction
from ._worker import AsyncWorker, WorkerOptions

__all__ = [
    "AsyncClient",
    "AsyncDeadLetters",
    "AsyncKv",
    "AsyncLock",
    "AsyncLocks",
    "AsyncTimers",
    "AsyncWorker",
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
    "Invalid",
    "Job",
    "Kv",
    "Lock",
    "Locks",
    "NotFound",
    "Pushed",
    "QueenError",
    "Retry",
    "Timers",
    "Transaction",
    "Unauthorized",
    "Unavailable",
    "Worker",
    "WorkerOptions",
]
