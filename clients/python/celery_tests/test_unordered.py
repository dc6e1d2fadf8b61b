"""Plain tasks in a queue with `unorderedSpread`."""

import pytest
import shop
from kombu import Connection

from queen_client import Invalid


def test_forty_long_tasks_of_one_customer_run_on_forty_slots(new_site):
    site = new_site(worker_prefetch_multiplier=1)
    for number in range(40):
        site.send("step", f"long{number}", "gate", queen_key="acme")
    site.worker(pool="threads", concurrency=40)
    site.wait("long", count=40)
    site.open("gate")
    site.drain()
    assert len(site.journal("long", "start")) == 40


def test_with_one_partition_tasks_start_oldest_first_and_pass_a_long_one(new_site):
    site = new_site(worker_prefetch_multiplier=1)
    site.settings["broker_transport_options"]["partitions"] = 1
    site.app = shop.create(site.settings)
    site.send("step", "long", "gate")
    names = [f"short{number}" for number in range(20)]
    for name in names:
        site.send("step", name)
    site.worker(pool="threads", concurrency=2)
    assert [row["name"] for row in site.wait("short", count=20)] == names
    site.send("step", "later", countdown=3600, queen_key="acme")
    assert [timer["partition"] for timer in site.timers()] == ["acme/spread-0"]


def test_an_order_with_the_name_of_a_spread_partition_is_refused(new_site):
    site = new_site(is_set_up=False)
    for key, order in [(None, "spread-0"), ("acme", "spread-17"), (None, "a/b/spread-1")]:
        with pytest.raises(Invalid, match="unordered tasks"):
            site.send("step", "x", queen_key=key, queen_order=order)
    for order in ("spread-", "widespread-1", "spread-1/a"):
        site.send("step", "x", queen_order=order)


def test_an_invalid_number_of_partitions_is_refused():
    with pytest.raises(Invalid, match="partitions"):
        Connection("queen://host", transport_options={"partitions": 0}).as_uri()
