"""An ordered task, a task with a result, and a periodic task."""

# mypy: allow-untyped-decorators

from celery import shared_task
from celery.utils.log import get_task_logger
from django.db import OperationalError

from .models import Entry

logger = get_task_logger(__name__)


@shared_task(
    queen_order=lambda aircraft, flight, miles: aircraft,
    acks_late=True,
    reject_on_worker_lost=True,
    # The aircraft's later flights wait for a retry. After a final failure, they would go ahead.
    autoretry_for=(OperationalError,),
    max_retries=None,
    retry_backoff=True,
    ignore_result=True,
)
def record_flight(aircraft: str, flight: str, miles: int) -> None:
    # This needs no lock, because the tasks of an aircraft run one at a time.
    entry = Entry(flight=flight, aircraft=aircraft, total_miles=total_miles(aircraft) + miles)
    # If a worker dies between this commit and its ack, the next run finds the flight recorded.
    Entry.objects.bulk_create([entry], ignore_conflicts=True)


def total_miles(aircraft: str) -> int:
    latest = Entry.objects.filter(aircraft=aircraft).last()
    return int(latest.total_miles) if latest else 0


@shared_task(queen_order=lambda aircraft: aircraft, acks_late=True, reject_on_worker_lost=True)
def report_miles(aircraft: str) -> int:
    """It shares the aircraft's sequence, so the result includes every flight sent before it."""
    return total_miles(aircraft)


@shared_task(ignore_result=True)
def log_progress() -> None:
    logger.info("%d flights are recorded", Entry.objects.count())
