"""The application under test. Its tasks append what they do to a file in the working directory."""

import json
import os
import signal
import time
from pathlib import Path

from celery import Celery, signals
from celery.exceptions import Reject
from kombu import Exchange, Queue
from kombu.common import Broadcast

import queen_client.celery  # noqa: F401

LATE = {"acks_late": True, "reject_on_worker_lost": True}


def note(name, event, **fields):
    with open("journal", "a") as journal:
        journal.write(
            json.dumps({"name": name, "event": event, "pid": os.getpid(), "at": time.time(), **fields}) + "\n"
        )


def wait_for(gate):
    while gate and not Path(gate).exists():
        time.sleep(0.02)


def start(task, name, **fields):
    properties = task.request.properties
    place = {"key": properties.get("queen_key"), "order": properties.get("queen_order")}
    lease = task.request.get("queen_delivery", {}).get("lease")
    note(name, "start", retries=task.request.retries, lease=lease, **place, **fields)


def step(self, name, gate=None):
    start(self, name)
    wait_for(gate)
    note(name, "end")
    return name


def stubborn(self, name, gate):
    start(self, name)
    try:
        wait_for(gate)
    except BaseException:
        raise self.retry(countdown=0) from None
    note(name, "end")


def again(self, name, count=0, padding="", *, until, before=None, gate=None, grow=0, **options):
    start(self, name, count=count, padding=len(padding))
    wait_for(before)
    if count < until:
        try:
            self.retry((name, count + 1, os.urandom(grow).hex()), **{"countdown": 0.01} | options)
        finally:
            note(name, "retried")
            wait_for(gate)


def swap(self, name, replacement, gate=None):
    start(self, name)
    wait_for(gate)
    return self.replace(self.app.signature(replacement))


def send(self, name, gate):
    wait_for(gate)
    self.app.tasks["step"].delay(name)


def refuse(self, name):
    raise Reject("declined", requeue=False)


def requeue(self, name, gate):
    start(self, name)
    if not Path(gate).exists():
        raise Reject("not yet", requeue=True)
    note(name, "end")


def fail(self, text):
    raise ValueError(text)


def slow_failure(self, name, seconds):
    time.sleep(seconds)
    note(name, "end")
    raise ValueError(name)


def block_first(self, name):
    if not Path("blocked").exists():
        Path("blocked").touch()
        wait_for("never")
    start(self, name)


def spin(self, name, seconds):
    start(self, name)
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        os.sched_yield()


def nap(self, seconds):
    time.sleep(seconds)


def work(self, name, seconds):
    start(self, name)
    if not Path("hurry").exists():
        time.sleep(seconds)
    note(name, "end")


def mishap(self, kind):
    """Only its first run fails, and none after the first worker."""
    if Path(kind).exists() or Path("hurry").exists():
        return
    Path(kind).touch()
    if kind == "death":
        os.kill(os.getpid(), signal.SIGKILL)
    wait_for("never" if kind == "timeout" else None)
    raise ValueError(kind)


def kill_worker(self):
    time.sleep(0.5)
    os.killpg(0, signal.SIGKILL)


def die_once(self, name):
    start(self, name)
    if not Path(name).exists():
        Path(name).touch()
        os.kill(os.getpid(), signal.SIGKILL)


def create(settings):
    app = Celery("shop")
    app.conf.update(settings)
    queue = app.conf.task_default_queue
    app.conf.task_queues = [
        Queue(queue),
        Queue(f"{queue}-eu", Exchange(f"{queue}-regions", "topic"), "eu.#"),
        Broadcast(f"{queue}-all"),
    ]
    # A spawned child of the pool unpickles an application, which gets only shared tasks.
    common = {"bind": True, "shared": "SHOP" in os.environ, "lazy": False}
    app.task(step, name="early", **common)
    app.task(step, name="keyed", queen_key=lambda name: name.upper(), queen_order=True, **common, **LATE)
    app.task(die_once, name="die_and_retry", retry_on_worker_lost=True, default_retry_delay=0.1, **common, **LATE)
    for function in (step, stubborn, again, swap, send, refuse, die_once):
        app.task(function, name=function.__name__, max_retries=30, **common, **LATE)
    for function in (spin, work, mishap, slow_failure):
        app.task(function, name=function.__name__, **common)
    app.task(work, name="late_work", **common, **LATE)
    app.task(slow_failure, name="late_slow_failure", **common, **LATE)
    app.task(slow_failure, name="rejected_failure", acks_on_failure_or_timeout=False, **common, **LATE)
    app.task(slow_failure, name="unacked_failure", acks_on_failure=False, **common, **LATE)
    only_failures = {"acks_on_failure": True, "acks_on_failure_or_timeout": False}
    app.task(slow_failure, name="acked_failure", **only_failures, **common, **LATE)
    for function in (requeue, fail, block_first, nap, kill_worker):
        app.task(function, name=function.__name__, **common, **LATE)
    return app


if "SHOP" in os.environ:
    app = create(json.loads(os.environ["SHOP"]))
    signals.worker_ready.connect(lambda sender, **_: note(sender.hostname, "ready"), weak=False)
    signals.task_revoked.connect(lambda request, **_: note(request.id, "revoked"), weak=False)
