"""A slow test: workers with random settings are killed or stopped, on Queen and on Redis.

`CELERY_TEST_SEED` selects the settings and `CELERY_TEST_ROUNDS` their number. To replay one round,
set the seed in its name and add `-k round07`. The timing of the processes is not replayed.
"""

import os
import random
import signal
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass

import pytest
from celery.app.defaults import DEFAULTS
from rig import PATIENCE, until

SEED = int(os.environ.get("CELERY_TEST_SEED") or random.getrandbits(32))
ROUNDS = int(os.environ.get("CELERY_TEST_ROUNDS", 40))

BOTH = (False, True)
VARIED = {
    "task_acks_late": (False, False, True),
    "task_acks_on_failure": (None, False, True),
    "task_acks_on_failure_or_timeout": BOTH,
    "task_acks_on_timeout": (None, False, True),
    "task_default_rate_limit": (None, None, None, "50/s"),
    "task_reject_on_worker_lost": BOTH,
    "worker_cancel_long_running_tasks_on_connection_loss": BOTH,
    "worker_concurrency": (1, 2, 3, 6),
    "worker_deduplicate_successful_tasks": BOTH,
    "worker_direct": BOTH,
    "worker_disable_prefetch": (False, False, True),
    "worker_disable_rate_limits": BOTH,
    "worker_enable_prefetch_count_reduction": BOTH,
    "worker_enable_remote_control": BOTH,
    "worker_enable_soft_shutdown_on_idle": BOTH,
    "worker_eta_task_limit": (None, None, 100),
    "worker_lost_wait": (0.1, 10),
    "worker_max_memory_per_child": (None, None, None, 1),
    "worker_max_tasks_per_child": (None, None, 1, 3),
    "worker_pool": ("prefork",) * 5 + ("threads", "gevent", "solo"),
    "worker_pool_putlocks": (True, True, False),
    "worker_pool_restarts": BOTH,
    "worker_pool_start_method": ("fork",) * 5 + ("spawn",),
    "worker_prefetch_multiplier": (0, 1, 4, 64),
    "worker_proc_alive_timeout": (4, 30),
    "worker_send_task_events": BOTH,
    "worker_soft_shutdown_timeout": (0, 0, 0.3),
    "worker_timer_precision": (0.1, 1),
}
NOT_VARIED = {
    "they name the application's own classes": "agent autoscaler consumer timer",
    "they only concern the log": "hijack_root_logger log_color log_datefmt log_format redirect_stdouts"
    " redirect_stdouts_level task_log_datefmt task_log_format",
    "it only concerns RabbitMQ": "detect_quorum_queues",
    "it only keeps revocations through a restart": "state_db",
}


@dataclass
class Plan:
    settings: dict
    arguments: list
    slots: int
    # The keyword arguments of each call of `Site.send`.
    calls: list
    stop: signal.Signals
    stop_after: int


def draw(rng):
    settings = {name: rng.choice(values) for name, values in VARIED.items()}
    pool = settings["worker_pool"]
    slots = 1 if pool == "solo" else settings["worker_concurrency"]
    arguments = ["-O", rng.choice(["default", "fair"])]
    if pool == "prefork" and rng.random() < 0.4:
        arguments.append(f"--autoscale={slots},{rng.choice([0, 0, 1])}")
    stop_after = slots * rng.randint(2, 5) + rng.randint(0, 3)
    suffixes = rng.choice([[""], ["", "-eu"]])
    tasks = rng.choice([["work"], ["work"], ["work", "work", "late_work"]])
    calls = [
        {"task": rng.choice(tasks), "kwargs": {"name": f"task-{n}", "seconds": rng.uniform(0.05, 0.15)}}
        for n in range(stop_after + 4 * slots + 20)
    ]
    # These end in other ways. They are not counted, but must not block the worker.
    mishaps = [{"task": "work", "kwargs": {"name": "expired", "seconds": 0}, "expires": 0.01}]
    mishaps.append({"task": "mishap", "kwargs": {"kind": "error"}})
    if pool == "prefork":
        mishaps.append({"task": "mishap", "kwargs": {"kind": "death"}})
        mishaps.append({"task": "mishap", "kwargs": {"kind": "timeout"}, "time_limit": 0.3})
    calls = rng.sample(mishaps, rng.randint(0, len(mishaps))) + calls
    calls = [call | {"suffix": rng.choice(suffixes)} for call in calls]
    stop = rng.choice([signal.SIGKILL, signal.SIGKILL, signal.SIGTERM, signal.SIGQUIT])
    return Plan(settings, arguments, slots, calls, stop, stop_after)


def interrupt_a_worker(site, plan):
    pool, size = plan.settings["worker_pool"], plan.settings["worker_concurrency"]
    worker = site.worker(*plan.arguments, pool=pool, concurrency=size, all_queues=True)
    until(lambda: len(site.journal("task", "start")) >= plan.stop_after or worker.poll() is not None)
    assert worker.poll() is None, "the worker has exited by itself"
    if plan.stop != signal.SIGKILL:
        worker.send_signal(plan.stop)
        worker.wait(PATIENCE)
    with suppress(ProcessLookupError):
        os.killpg(worker.pid, signal.SIGKILL)
    worker.wait()


def run_the_rest(site, plan):
    queues = {site.name + call["suffix"] for call in plan.calls}
    site.open("hurry")
    site.settings = {name: value for name, value in site.settings.items() if name not in VARIED}
    if site.is_queen:
        worker = site.worker(pool="threads", all_queues=True)
        until(lambda: not any(site.depth(queue.removeprefix(site.name))["pending"] for queue in queues))
    else:
        with site.app.connection() as connection:
            channel = connection.default_channel
            # This replaces the wait for the visibility timeout.
            for tag in channel.client.hkeys("unacked"):
                channel.qos.restore_by_tag(tag)
            worker = site.worker(pool="threads", all_queues=True)
            until(lambda: not channel.client.exists("unacked", *queues))
    # The last tasks may still be running, or on their way from Redis.
    site.send("step", "last")
    site.wait("last", "end")
    worker.terminate()
    assert worker.wait(PATIENCE) == 0


def test_every_setting_is_classified():
    known = {*VARIED, *(f"worker_{name}" for names in NOT_VARIED.values() for name in names.split())}
    unknown = {name for name in DEFAULTS if name.startswith(("worker_", "task_acks"))} - known
    assert not unknown, "add these settings to VARIED or NOT_VARIED"


@pytest.mark.parametrize("number", range(ROUNDS), ids=lambda number: f"seed{SEED}-round{number:02}")
def test_a_worker_loses_and_repeats_no_more_than_on_redis(server, new_site, tmp_path, monkeypatch, number):
    plan = draw(random.Random(f"{SEED}/{number}"))
    print(f"CELERY_TEST_SEED={SEED}: {plan.stop.name} after {plan.stop_after}", plan.arguments, plan.settings)
    (tmp_path / "results").mkdir()
    site = new_site([server.url], lease=5, result_backend=f"file://{tmp_path}/results", **plan.settings)
    # The site's own token has no grant for the queue of `worker_direct`.
    site.settings["broker_url"] = site.broker_url(site.admin_token)
    monkeypatch.setenv("AUTOSCALE_KEEPALIVE", "0.3")
    is_late = {}
    for call in plan.calls:
        options = {name: value for name, value in call.items() if name != "suffix"}
        site.send(queue=site.name + call["suffix"], **options)
        if (name := call["kwargs"].get("name", "")).startswith("task"):
            is_late[name] = site.app.tasks[call["task"]].acks_late
    interrupt_a_worker(site, plan)
    run_the_rest(site, plan)

    starts = Counter(row["name"] for row in site.journal("task", "start"))
    lost = set(is_late) - {row["name"] for row in site.journal("task", "end")}
    repeated = list((starts - Counter(set(starts))).elements())
    print(f"{plan.slots} slots: lost {sorted(lost)}, repeated {sorted(repeated)}")
    # A slot has one task that runs, and one whose ack is on its way.
    lost_max, repeated_max = plan.slots, 2 * plan.slots
    if not server.is_queen:
        # kombu takes a message from its list before it records it as unacked.
        lost_max += 1
    elif plan.stop == signal.SIGTERM:
        lost_max = repeated_max = 0
    assert len(lost) <= lost_max and len(repeated) <= repeated_max
    if server.is_queen:
        assert not any(is_late[name] for name in lost) and all(is_late[name] for name in repeated)
