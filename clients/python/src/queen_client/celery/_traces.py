"""Records the exceptions of tasks in their jobs' timelines. No task or ack waits for that."""

import threading
from collections import deque

from .._acks import _describe
from .._encoding import route
from .._errors import QueenError
from .._job import Job
from .._runtime import log
from .._sync import Client
from ._names import GROUP
from ._settings import Settings

_TEXT_BYTES_MAX = 1024
_WAITING_MAX = 1000
_DEADLINE = 5


class Traces:
    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        # Its own, because the `Retry-After` of a full disk pauses a whole client.
        self._client: Client | None = None
        self._waiting: deque[dict[str, object]] = deque()
        self._sending = threading.Lock()

    def add(self, job: Job, worker: str, error: BaseException) -> None:
        if len(self._waiting) >= _WAITING_MAX:
            log.warning("the error of %r is left out of its timeline, because too many others wait", job)
            return
        text = _describe(error).encode(errors="replace")[:_TEXT_BYTES_MAX].decode(errors="ignore")
        message = {"transactionId": job.transaction_id, "partitionId": job._partition_id, "consumerGroup": GROUP}
        self._waiting.append({**message, "worker": worker, "eventType": "error", "data": {"text": text}})
        if self._sending.acquire(blocking=False):
            threading.Thread(target=self._run, name="queen-traces", daemon=False).start()

    def _run(self) -> None:
        while True:
            try:
                self._send_waiting()
            except QueenError as error:
                log.warning("the errors of %d tasks are left out of their timelines: %s", len(self._waiting), error)
                self._waiting.clear()
            finally:
                self._sending.release()
            if not (self._waiting and self._sending.acquire(blocking=False)):
                return

    def _send_waiting(self) -> None:
        settings = self._settings
        self._client = self._client or Client(settings.urls, settings.token, tls=settings.tls(), deadline=_DEADLINE)
        while self._waiting:
            self._client.request("POST", route("traces"), json=self._waiting[0])
            self._waiting.popleft()
