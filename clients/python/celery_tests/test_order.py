"""Customers, order and retries."""

import base64
import re
import zlib

import celery
import pytest
from celery import chain, chord, group
from rig import PATIENCE, kill, until

from queen_client import Invalid
from queen_client.celery import _apps, _sealing


def test_ordered_tasks_never_overlap(site):
    for n in range(5):
        site.send("step", f"line-{n}", "line", queen_key="acme", queen_order=7)
    site.wait("line-0")
    site.send("step", "beside", queen_key="acme", queen_order=8).get(PATIENCE, interval=0.05)
    site.open("line")
    site.wait("line-4", "end")
    expected = [(f"line-{n}", event) for n in range(5) for event in ("start", "end")]
    assert [(row["name"], row["event"]) for row in site.journal("line")] == expected


def test_order_is_refused_without_late_acks(site, monkeypatch):
    with pytest.raises(Invalid, match="acks_late"):
        site.send("early", "unsafe", queen_order="a")
    # A producer that lacks the task's code cannot know.
    monkeypatch.setattr(_apps, "find_task", lambda name: None)
    with pytest.raises(Exception, match="acks_late"):
        site.send("early", "unsafe", queen_order="a").get(PATIENCE, interval=0.05)
    until(lambda: any("acks_late" in letter.error for letter in site.admin.dead_letters.list(site.name)))
    assert not site.journal("unsafe")


@pytest.mark.parametrize("key", ["", "a/b", 1.5, True])
def test_an_invalid_key_is_refused(site, key):
    with pytest.raises(Invalid, match="queen_key"):
        site.send("step", "invalid", queen_key=key)


def test_options_choose_the_partition(site):
    for task, options, partition in [
        ("step", {}, r"spread-\d+"),
        ("step", {"queen_key": 42}, r"42/spread-\d+"),
        ("keyed", {"compression": "zlib"}, "PLACED/ordered"),
        ("keyed", {"queen_key": "acme", "queen_order": False}, r"acme/spread-\d+"),
    ]:
        [message] = site.messages(site.send(task, "placed", **options).id)
        assert re.fullmatch(partition, message["partition"])


def test_a_paused_customer_waits_alone(site):
    site.admin.pause_key(site.name, "slow")
    site.send("step", "paused", queen_key="slow")
    site.send("step", "unpaused", queen_key="fast").get(PATIENCE, interval=0.05)
    assert not site.journal("paused")
    site.admin.resume_key(site.name, "slow")
    site.wait("paused")


def test_an_ordered_retry_keeps_its_place_until_max_retries(site):
    result = site.send("again", "thirty", kwargs={"until": 99}, queen_order="thirty")
    site.send("step", "thirty-next", queen_order="thirty")
    site.wait("thirty-next")
    runs = [(row.get("count"), row["retries"]) for row in site.journal("thirty", "start")]
    assert runs == [(n, n) for n in range(31)] + [(None, 0)]
    assert type(result.result).__name__ == "MaxRetriesExceededError"
    assert site.admin.kv.scan(site.name, "retry/") == []


@pytest.mark.parametrize("options", [{"throw": False}, {"headers": {"a": 1}}, {"grow": 100_000}, {"countdown": 0}])
def test_every_form_of_an_ordered_retry_runs_once(site, options):
    name = f"form-{[*options][0]}"
    site.send("again", name, kwargs={"until": 2, **options}, queen_order=name)
    site.send("step", f"{name}-next", queen_order=name)
    site.wait(f"{name}-next")
    runs = site.journal(name, "start")
    assert [row.get("count") for row in runs] == [0, 1, 2, None]
    assert runs[2]["padding"] == 2 * options.get("grow", 0)
    assert site.admin.kv.scan(site.name, "retry/") == []


# Before 5.7, Celery ignores `retry_on_worker_lost`.
@pytest.mark.parametrize(("task", "retries"), [("die_once", 0), ("die_and_retry", int(celery.VERSION >= (5, 7)))])
def test_a_task_whose_process_dies_keeps_its_place(site, task, retries):
    site.send(task, task, queen_order=task)
    site.send("step", f"{task}-next", queen_order=task)
    runs = [(row["name"], row["retries"]) for row in site.wait(task, count=3)]
    assert runs == [(task, 0), (task, retries), (f"{task}-next", 0)]


def test_an_ordered_retry_survives_a_kill_before_its_ack(new_site):
    site = new_site(lease=4)
    worker = site.worker(pool="solo")
    site.send("again", "pay", kwargs={"until": 1, "gate": "never", "countdown": 7}, queen_order="a")
    site.send("step", "pay-next", queen_order="a")
    site.wait("pay", "retried")
    kill(worker)
    site.settings["broker_transport_options"] = {"namespace": site.name}
    site.worker(pool="solo")
    first, second, following = site.wait("pay", count=3)
    assert (second["count"], second["retries"], following["name"]) == (1, 1, "pay-next")
    assert second["at"] >= first["at"] + 7


def test_unordered_retries_are_timers_and_never_duplicates(site):
    site.send("again", "loose", kwargs={"until": 5}, queen_key="acme")
    assert [(row["count"], row["key"]) for row in site.wait("loose", count=6)] == [(n, "acme") for n in range(6)]
    result = site.send("again", "hourly", kwargs={"until": 1, "countdown": 3600})
    until(lambda: any(timer["txn"].startswith(result.id) for timer in site.timers()))
    site.drain()


def test_successors_inherit_the_customer_but_not_the_order(site):
    chain(site.app.tasks["step"].si(f"heir-{n}") for n in range(3)).apply_async(queen_key="acme", queen_order="a")
    places = [(row["key"], row["order"]) for row in site.wait("heir", count=3)]
    assert places == [("acme", "a"), ("acme", None), ("acme", None)]


def test_an_ordered_chord_is_not_blocked_by_its_unlock(site, monkeypatch):
    # As a base class or an annotation for all tasks would.
    for task in ("step", "celery.chord_unlock"):
        monkeypatch.setattr(site.app.tasks[task], "queen_order", "chord", raising=False)
    step = site.app.tasks["step"]
    result = chord([step.si("part-0"), step.si("part-1")], step.si("whole")).delay()
    assert result.get(PATIENCE, interval=0.05) == "whole"
    unlocks = [row for row in site.messages("") if "celery.chord_unlock" in str(row["data"])]
    assert unlocks and all(row["partition"].startswith("spread-") for row in unlocks)


def test_the_options_of_a_chords_call_apply_to_its_body(site):
    step = site.app.tasks["step"]
    chord([step.si("all-0"), step.si("all-1")], step.si("all-2")).apply_async(queen_key="acme", queen_order="all")
    assert [(row["key"], row["order"]) for row in site.wait("all", count=3)] == [("acme", "all")] * 3


def test_a_run_that_has_lost_its_lease_stores_no_retry(site):
    site.send("again", "stale", kwargs={"until": 1, "before": "stale"}, queen_key="stale", queen_order=True)
    [run] = site.wait("stale")
    site.admin.pause_key(site.name, "stale")
    site.admin.request("POST", f"/api/v1/lease/{run['lease']}/release")
    site.open("stale")
    site.wait("stale", "retried")
    assert site.admin.kv.scan(site.name, "retry/") == []
    site.admin.resume_key(site.name, "stale")
    site.drain()
    assert [row["count"] for row in site.journal("stale", "start")] == [0, 0, 1]


@pytest.mark.parametrize("moment", ["waiting", "before", "gate"])
def test_a_revoked_retry_frees_its_sequence(site, moment):
    name = f"revoked-{moment}"
    gates = {} if moment == "waiting" else {moment: name}
    result = site.send("again", name, kwargs={"until": 1, "countdown": 3600, **gates}, queen_order=name)
    site.send("step", f"{name}-next", queen_order=name)
    site.wait(name, "start" if moment == "before" else "retried")
    causes = ("'backoff'", "waiting_for_room")
    until(lambda: gates or any(it in str(site.get("resources/partition-lag", partition=name)) for it in causes))
    result.revoke()
    if gates:
        lease = site.journal(name)[0]["lease"]
        assert site.admin.request("POST", f"/api/v1/lease/{lease}/extend", json={"seconds": 600})["renewed"]
    site.open(name)
    site.wait(f"{name}-next")
    site.wait(result.id, "revoked")
    assert len(site.journal(name, "start")) == 2


def test_a_stored_retry_is_unreadable_without_its_message(site):
    options = {"kwargs": {"until": 1, "countdown": 3600}, "queen_key": "gone", "queen_order": True}
    results = [site.send("again", "card-4111", **options) for _ in range(2)]
    site.wait("card-4111", "retried")
    messages = [site.messages(result.id)[0] for result in results]
    site.admin.purge_key(site.name, "gone")
    keys = [site.admin.kv.scan(site.name, prefix) for prefix in ("retry/", "eta/")]
    [record] = site.admin.kv.scan(site.name, f"retry/{messages[0]['id']}")
    site.admin.kv.delete(site.name, record.key)
    stored = base64.b64decode(record.value["text"])
    with pytest.raises(zlib.error):
        zlib.decompress(stored)
    own, other = (message["data"]["properties"]["queen_secret"] for message in messages)
    plain = _sealing.unseal(own, stored)
    assert b"card-4111" in zlib.decompress(plain) and plain[:16] not in stored and own not in str(keys)
    with pytest.raises(ValueError):
        _sealing.unseal(other, stored)


def test_a_replacement_keeps_the_place(site):
    tasks = site.app.tasks
    inner = tasks["swap"].si("swap-1", tasks["again"].si("swap-2", until=1).set(countdown=0.2))
    (tasks["swap"].si("swap-0", inner, "swap") | tasks["step"].si("after-swap")).apply_async(queen_order="swap")
    site.send("step", "swap-3", queen_order="swap")
    site.open("swap")
    assert [row["name"] for row in site.wait("swap", count=5)] == [f"swap-{n}" for n in (0, 1, 2, 2, 3)]
    assert site.wait("after-swap")[0]["order"] is None


@pytest.mark.parametrize("kind", ["chain", "group", "early", "queue", "sequence", "customer"])
def test_a_replacement_that_cannot_keep_the_place_is_refused(site, kind):
    step = site.app.tasks["step"].si("misfit")
    replacement = {
        "chain": step.clone() | step.clone(),
        "group": group(step.clone(), step.clone()),
        "early": site.app.tasks["early"].si("misfit"),
        "queue": step.clone(queue=f"{site.name}-eu"),
        "sequence": step.clone(queen_order="other"),
        "customer": step.clone(queen_key="other"),
    }[kind]
    with pytest.raises(Exception, match="ordered"):
        site.send("swap", "refused", replacement, queen_order="misfit").get(PATIENCE, interval=0.05)
    assert not site.journal("misfit")


def test_a_replacement_can_give_up_the_place(site):
    site.send("swap", "leaving", site.app.tasks["early"].si("left").set(queen_order=False), queen_order="leaving")
    assert site.wait("left")[0]["order"] is None


@pytest.mark.parametrize("kind", ["chain", "link", "errback", "chord", "replace", "retry"])
def test_accepted_work_waits_for_room(site, kind):
    name, tasks = f"full-{kind}", site.app.tasks
    first, second = tasks["step"].si(name, name), tasks["step"].si(name)
    work = {
        "chain": first.clone() | second.clone(),
        "link": first.clone(link=second),
        # A call in the task's own code still raises `Full`.
        "errback": tasks["send"].si("unsent", name).set(link_error=second),
        "chord": chord([first.clone()], second.clone()),
        "replace": tasks["swap"].si(name, second, name),
        "retry": tasks["again"].si(name, until=1, before=name, countdown=0),
    }[kind]
    work.apply_async(queen_key=name)
    site.admin.limit_key(site.name, name, max_backlog=0)
    site.open(name)
    until(lambda: any(timer["partition"].startswith(name) for timer in site.timers()))
    site.admin.unlimit_key(site.name, name)
    site.wait(name, count=1 if kind == "errback" else 2)
    assert not site.journal("unsent")
