"""Loaded into the workers of the Django example. It journals each run, and holds or fails some."""

import os
import time
from pathlib import Path

from celery import current_task, signals
from django.db import OperationalError
from django.db.backends.signals import connection_created

TASK = "logbook.tasks.record_flight"


def claim(request, flight):
    """The test creates the file `request`. Only one run succeeds in renaming it."""
    try:
        os.rename(request, f"{request}.{flight}")
    except FileNotFoundError:
        return False
    return True


def note(event, task):
    aircraft, flight, _ = task.request.args
    with open("journal", "a") as journal:
        journal.write(f"{event} {task.request.hostname} {aircraft} {flight}\n")


def hold(point, task):
    request, flight = f"{point}-{task.request.hostname}", task.request.args[1]
    # Only flights with successors can show overtaking.
    if Path(request).exists() and flight in Path("followed").read_text().split() and claim(request, flight):
        while Path(f"{request}.{flight}").exists():
            time.sleep(0.05)


@signals.task_prerun.connect
def started(task, **_):
    if task.name == TASK:
        note("start", task)
        hold("before", task)


@signals.task_postrun.connect
def ended(task, **_):
    if task.name == TASK:
        hold("after", task)
        note("end", task)


def fail_on_request(execute, *arguments):
    if current_task and current_task.name == TASK and claim("fail", current_task.request.args[1]):
        raise OperationalError("injected by the test")
    return execute(*arguments)


def connected(connection, **_):
    connection.execute_wrappers = [fail_on_request]


connection_created.connect(connected)
