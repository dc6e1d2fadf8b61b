"""What applications send and ask through kombu. Tests with `server` also run on Redis."""

import itertools
import pickle
import sys
import uuid
from collections.abc import Callable
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path

import pytest
import shop
from celery.exceptions import SoftTimeLimitExceeded
from kombu import Connection, Exchange, Queue
from kombu.exceptions import ChannelError, OperationalError
from rig import AUTH, PATIENCE, Site, until

from queen_client import _transport
from queen_client.testing import running_broker


@pytest.fixture
def connection(server, new_site):
    site = new_site([server.url], is_set_up=False)
    options = {"namespace": site.name, "lease": 600}
    with Connection(site.broker_url(site.admin_token), transport_options=options) as connection:
        yield connection


@pytest.fixture
def name():
    return uuid.uuid4().hex


@pytest.fixture
def requests(monkeypatch):
    """The body and the deadline of each request to Queen."""
    sent, original = [], _transport.Transport.send

    def send(self, request, *args, **options):
        sent.append((request.body or b"", self.deadline))
        return original(self, request, *args, **options)

    monkeypatch.setattr(_transport.Transport, "send", send)
    return sent


def test_a_queue_named_by_a_uuid_survives_a_warm_shutdown(server, new_site):
    site, queue = new_site([server.url]), str(uuid.uuid4())
    site.settings |= {"broker_url": site.broker_url(site.admin_token), "task_default_queue": queue}
    app = shop.create(site.settings)
    results = [app.send_task("step", (f"task-{n}", "gate")) for n in range(20)]
    worker = site.worker("-Q", queue, "--prefetch-multiplier=1", concurrency=1, all_queues=True)
    first = site.wait("task")[0]["name"]
    worker.terminate()
    until(lambda: "Warm shutdown" in site.log())
    site.open("gate")
    worker.wait(PATIENCE)
    assert results[int(first.removeprefix("task-"))].get(PATIENCE) == first
    with app.connection() as connection:
        count = connection.default_channel._size
        until(lambda: count(queue) + len(site.journal("task", "end")) >= 20)


@pytest.mark.parametrize(("auto_delete", "is_bound"), [(False, False), (True, False), (True, True)])
def test_any_message_reaches_a_queue_named_by_a_uuid(connection, name, auto_delete, is_bound):
    queue = Queue(str(uuid.uuid4()), Exchange(name if is_bound else ""), auto_delete=auto_delete)(connection)
    queue.declare()
    with connection.clone() as other:
        other.Producer().publish("hello", routing_key=queue.name)
    assert until(lambda: queue.get(no_ack=True)).payload == "hello"


@pytest.mark.parametrize(
    ("transport", "address"),
    [
        ("queen", "queens://{}"),
        ("queen_client.celery:Transport", "queens://{}"),
        ("queen", "https://{}"),
        ("queens", "queen://{0};queen://{0}"),
        (None, "queen+https://{}"),
    ],
)
def test_tls_is_never_lost(transport, address):
    app = shop.create({"broker_transport": transport, "broker_url": address.format(":secret@127.0.0.1:1")})
    switched = app.connection().clone()
    switched.maybe_switch_next()
    with app.pool.acquire() as pooled:
        for it in (app.connection(), switched, pooled, pickle.loads(pickle.dumps(app.connection()))):
            assert "secret" not in it.as_uri() + it.info()["hostname"]
            assert (set(it.transport.settings.urls), it.transport.settings.token) == ({"https://127.0.0.1:1"}, "secret")
            assert it.as_uri(include_password=True) == "queens://:secret@127.0.0.1:1//"


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_a_soft_time_limit_at_any_point_of_a_publish(new_site):
    site = new_site(is_set_up=False, result_backend=None)
    library, seen = str(Path(_transport.__file__).parent), set()

    def interrupt(frame, event, _):
        """Python runs signal handlers when a function begins, and after a call of a built-in one."""
        point = (frame.f_code, frame.f_lasti, frame.f_back.f_code)
        is_library = frame.f_code.co_filename.startswith(library) and frame.f_code.co_name != "<genexpr>"
        if event in ("call", "c_return") and is_library and point not in seen:
            seen.add(point)
            raise SoftTimeLimitExceeded

    for count in itertools.count():
        site.send("step", "next", queen_order="a")
        try:
            sys.setprofile(interrupt)
            site.send("step", "interrupted", queen_order="a")
        except SoftTimeLimitExceeded:
            continue
        finally:
            sys.setprofile(None)
        assert count == len(seen) > 100
        break


def test_ignored_options_are_named_once(new_site, caplog):
    site = new_site(is_set_up=False)
    options = {"global_keyprefix": "staging", "visibility_timeout": 60, "max_retries": 1, "socket_timeout": 90}
    for _ in range(2):
        with site.app.connection(transport_options=options) as connection:
            connection.connect()
    prefix, visibility = [it for it in caplog.messages if "Queen ignores" in it]
    assert "global_keyprefix" in prefix and "`namespace`" in prefix and "`lease`" in visibility


@pytest.mark.parametrize("option", ["global_keyprefix", "queue_name_prefix"])
def test_a_worker_with_a_prefix_needs_a_namespace(new_site: Callable[..., Site], option: str) -> None:
    site = new_site()
    site.send("step", "waiting")
    # This token may use the default namespace.
    site.settings |= {"broker_url": site.broker_url(site.admin_token), "broker_transport_options": {option: "staging"}}
    worker = site.python("-m", "celery", "-A", "shop", "worker", "-P", "solo", "--without-mingle", "-Q", site.name)
    until(lambda: worker.poll() is not None or site.journal("waiting"))
    assert worker.returncode and not site.journal("waiting")
    assert f"broker_transport_options has {option}" in site.log()

    site.settings["broker_transport_options"]["namespace"] = site.name
    site.worker(pool="solo")
    site.wait("waiting")


@pytest.mark.parametrize("outage", ["stopped", "frozen"])
def test_connecting_obeys_the_timeouts(server, new_site, requests, outage):
    site = new_site([server.url], is_set_up=False, broker_connection_timeout=0.2, result_backend=None)
    site.app.conf.broker_transport_options |= {"socket_timeout": 0.2, "max_retries": 0}
    with getattr(server, outage)(), pytest.raises(OperationalError):
        site.send("step", "late", retry=False)
    assert all(deadline == 0.2 for body, deadline in requests if site.name.encode() in body)


@pytest.mark.parametrize(
    ("connect", "options", "timeout", "expected"),
    [(4, {}, None, 20), (70, {}, None, 70), (70, {"socket_timeout": "80"}, None, 80), (70, {}, 90, 90)],
)
def test_publishing_obeys_the_timeouts(new_site, requests, name, connect, options, timeout, expected):
    site = new_site(is_set_up=False)
    with site.app.connection(connect_timeout=connect, transport_options=options) as connection:
        connection.Producer().publish([name], routing_key=site.name, timeout=timeout)
    assert {deadline for body, deadline in requests if name.encode() in body} == {expected}


def test_500_revocations_share_requests(new_site, requests, name):
    site, ids = new_site(), [f"{name}-{n}" for n in range(500)]
    for task_id in ids[::50] + ids[-1:] * 6:
        site.send("step", "later", countdown=3600, task_id=task_id)
    requests.clear()
    site.app.control.revoke(ids + ids[:1])
    assert sum(name.encode() in body for body, _ in requests) <= 15
    assert (site.timers(), len(site.admin.kv.scan(site.name, "revoked/"))) == ([], 500)


def test_revocations_fit_lower_limits(new_site):
    with running_broker(**AUTH, QUEEN_KV_MAX_OPS_PER_CALL="4") as url:
        site = new_site([url], is_set_up=False, result_backend=None)
        site.app.control.revoke([site.send("step", "later", countdown=3600).id for _ in range(7)])
        assert site.timers() == []


def test_get_count_purge_and_delete(connection, name):
    channel, simple = connection.default_channel, connection.SimpleQueue(name)
    with pytest.raises(ChannelError):
        simple.qsize()
    assert channel.basic_get(name) is None
    simple.put("first")
    assert simple.qsize() == channel.queue_declare(name).message_count == 1
    until(simple.queue.get).requeue()
    with connection.channel() as other:
        until(lambda: other.basic_get(name))
    until(simple.queue.get).ack(multiple=True)
    simple.put("second")
    until(simple.queue.get).reject()
    simple.put("third")
    assert simple.clear() == 1
    simple.put("fourth")
    simple.queue.delete()
    assert channel.basic_get(name) is None and channel.get_table(name) == []


def test_the_lease_of_a_fetched_message_is_renewed(new_site, requests):
    site = new_site(is_set_up=False, lease=1)
    site.send("step", "held")
    with site.app.connection() as connection:
        until(lambda: connection.default_channel.basic_get(site.name))
        until(lambda: any(body == b'{"seconds":1}' for body, _ in requests))


def test_exchanges(connection, name):
    topic, fanout, producer = Exchange(name, "topic"), Exchange(f"{name}-all", "fanout"), connection.Producer()
    producer.publish("unheard", exchange=fanout, declare=[fanout])
    queue = Queue(name, topic, "eu.*")(connection)
    producer.publish("routed", "eu.it", exchange=topic, declare=[queue])
    assert until(lambda: queue.get(no_ack=True)).payload == "routed"
    assert list(queue.channel.list_bindings()) == [(name, name, "eu.*")]
    topic(connection).delete()
    assert queue.channel.get_table(name) == []


@pytest.mark.parametrize(
    "value",
    [b"\xff", Decimal("1.10"), uuid.UUID(int=1), datetime(2030, 1, 1, tzinfo=UTC), 2**70, "\0", "\udc80", float("inf")],
    ids=ascii,
)
def test_values_in_bodies_and_headers(connection, name, value):
    with connection.SimpleQueue(name, accept=["json", "pickle"]) as simple:
        for options in ({}, {"serializer": "pickle", "compression": "zlib", "expiration": 3600}):
            simple.put([value], headers={"value": value}, **options)
            message = simple.get(timeout=PATIENCE)
            assert (message.payload, message.headers["value"]) == ([value], value)
            message.ack()


@pytest.mark.parametrize("task_id", ["x" * 2000, "a b/é:\n"], ids=["long", "odd"])
def test_any_task_id(server, new_site, task_id):
    site = new_site([server.url], is_set_up=False, result_backend=None)
    site.send("step", "odd", task_id=task_id)
    with site.app.connection() as connection:
        assert until(lambda: connection.default_channel.basic_get(site.name)).headers["id"] == task_id
