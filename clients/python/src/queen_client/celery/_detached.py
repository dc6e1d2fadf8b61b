"""Runs that have outlived their lease. A redelivery joins its run instead of starting another."""

from .._job import DeadLetter, Job
from ._delivery import Delivery, Stage

# Nothing tells a worker that another one has got the redelivery, so the oldest are forgotten.
_ENDED_MAX = 4096

_Message = tuple[str, int]


class DetachedRuns:
    def __init__(self) -> None:
        self.running: dict[_Message, Delivery] = {}
        # The attempt and the outcome of each run whose ack has not arrived.
        self._ended: dict[_Message, tuple[int, DeadLetter | None]] = {}

    def add(self, delivery: Delivery) -> None:
        delivery.stage = Stage.DETACHED
        self.running[_message(delivery.job)] = delivery

    def end(self, delivery: Delivery, outcome: BaseException | None) -> None:
        message = _message(delivery.job)
        if self.running.get(message) is delivery:
            del self.running[message]
        delivery.stage, delivery.execution = Stage.SETTLING, None
        if outcome is None or isinstance(outcome, DeadLetter):
            self._ended[message] = delivery.job.attempt, outcome
            if len(self._ended) > _ENDED_MAX:
                del self._ended[next(iter(self._ended))]

    def take_running(self, job: Job) -> Delivery | None:
        return self.running.pop(_message(job), None)

    def take_outcome(self, job: Job) -> tuple[bool, DeadLetter | None]:
        """Whether the job has run here, and how. After a seek, attempts start anew and it runs."""
        attempt, outcome = self._ended.pop(_message(job), (job.attempt, None))
        return job.attempt > attempt, outcome


def _message(job: Job) -> _Message:
    return job._partition_id, job.offset
