"""kombu's channel: maps declarations, consumers and acks to the transport's parts."""

import os
import uuid
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any
from weakref import WeakValueDictionary

from amqp.protocol import queue_declare_ok_t
from kombu.exceptions import ChannelError
from kombu.transport import virtual

from .._encoding import route
from .._errors import NotFound
from .._message import new_id
from . import _apps, _names, _publishing, _requests, _retries, _setup, _timers
from ._bindings import Binding
from ._broker import Broker, shared
from ._delivery import Delivery
from ._envelope import Envelope
from ._feed import Feed
from ._listener import Listener
from ._replies import ReplySource
from ._slots import Slots
from ._source import Received, Source


@dataclass(slots=True)
class _Subscription:
    tag: str
    source: Source
    callback: Callable[[Any], object]
    no_ack: bool


class Channel(virtual.Channel):  # type: ignore[misc]
    def __init__(self, connection: Any, **options: Any) -> None:
        super().__init__(connection, **options)
        self._pid = os.getpid()
        self._settings = connection.settings
        self._wake = connection.waker.wake
        self._bindings: dict[str, list[Binding]] = connection.bindings
        self._temporary: set[str] = connection.temporary_queues
        self._slots = Slots()
        self._subscriptions: deque[_Subscription] = deque()
        # Weak, because Celery never acks a task that has lost its lease.
        self._unacked: WeakValueDictionary[str, Received] = WeakValueDictionary()

    @property
    def _broker(self) -> Broker:
        return shared(self._settings)

    def queue_declare(self, queue: str = "", passive: bool = False, auto_delete: bool = False, **_: Any) -> Any:
        """The first push or pop creates the queue. Only a passive declaration counts messages."""
        queue = queue or f"amq.gen-{uuid.uuid4()}"
        if auto_delete and not _names.is_result_queue(queue):
            self._temporary.add(queue)
        return queue_declare_ok_t(queue, self._size(queue) if passive and self._is_task_queue(queue) else 0, 0)

    def queue_bind(self, queue: str, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        binding = self._binding(queue, exchange, routing_key)
        if self._is_broadcast(binding):
            self._broker.bindings.add(replace(binding, queue=None, pattern=""))
        elif not _is_internal(exchange):
            self._broker.bindings.add(binding)
        if binding not in self._bindings.setdefault(queue, []):
            self._bindings[queue].append(binding)

    def queue_unbind(self, queue: str, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        binding = self._binding(queue, exchange, routing_key)
        if not _is_internal(exchange):
            self._broker.bindings.remove(binding)
        if binding in self._bindings.get(queue, ()):
            self._bindings[queue].remove(binding)

    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **_: Any) -> None:
        """Purges and unbinds a task queue. Its options and dead letters stay."""
        if self._is_task_queue(queue) and (if_unused or (if_empty and self._size(queue))):
            return
        if not if_empty:
            self.queue_purge(queue)
        for binding in self._bindings.pop(queue, ()):
            self.queue_unbind(queue, binding.exchange, binding.pattern)
        self._temporary.discard(queue)

    def queue_purge(self, queue: str, **_: Any) -> int:
        if not self._is_task_queue(queue):
            return 0
        # A token that may not purge must not cancel the timers either.
        self._purge(queue, dryRun=True)
        broker = self._broker
        # Listed before the purge, so that the retry of a newer task stays.
        retries = _retries.keys_in(broker, queue)
        # Timers first, so that one that fires meanwhile is purged as a message.
        count = _timers.cancel_all(broker, queue) + self._purge(queue, idempotencyKey=new_id())
        for key in retries:
            broker.client.kv.delete(broker.names.kv, key)
        return count

    def basic_publish(self, message: Envelope, exchange: str, routing_key: str, **_: Any) -> None:
        _publishing.publish(self._broker, message, exchange or "", routing_key or "")

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        self._slots.resize(prefetch_count)

    def basic_consume(
        self, queue: str, no_ack: bool, callback: Callable[[Any], object], consumer_tag: str, **_: Any
    ) -> None:
        def add(source: Source) -> None:
            self._subscriptions.append(_Subscription(consumer_tag, source, callback, no_ack))

        broker, bindings = self._broker, self._bindings.get(queue, [])
        if self._is_task_queue(queue):
            add(Feed(broker, queue, self._slots, self._wake))
            if _apps.uses_rpc_backend():
                _setup.check_results(broker)
        elif _names.is_result_queue(queue):
            add(ReplySource(broker.results, queue, self._wake))
        elif _names.is_reply_exchange(bindings[0].exchange):
            add(ReplySource(broker.replies, bindings[0].pattern, self._wake))
        else:
            _setup.check_ephemeral(broker)
            patterns = [it.pattern for it in bindings if _apps.is_event_exchange(it.exchange)]
            events = {name for pattern in patterns for name in broker.names.events_matching(pattern)}
            for name in events or [broker.names.control]:
                add(Listener(broker, name, bindings, self._wake))
        self._wake()

    def basic_cancel(self, consumer_tag: str) -> None:
        cancelled = [it for it in self._subscriptions.copy() if it.tag == consumer_tag]
        self._subscriptions = deque(it for it in self._subscriptions.copy() if it.tag != consumer_tag)
        for subscription in cancelled:
            subscription.source.stop()

    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> Any:
        if not _names.is_result_queue(queue):
            raise NotImplementedError(f"the Queen transport has no basic_get for {queue!r}: use a consumer")
        received = self._broker.results.get(queue)
        return received and self._message(received, no_ack)

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        if multiple:
            raise NotImplementedError("the Queen transport acknowledges one message at a time")
        if received := self._unacked.pop(delivery_tag, None):
            received.ack()

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        if received := self._unacked.pop(delivery_tag, None):
            received.reject(requeue)

    def basic_recover(self, requeue: bool = False) -> None:
        for tag in list(self._unacked):
            self.basic_reject(tag, requeue=True)

    def deliver_one(self) -> bool:
        """Passes a waiting message to its consumer. The queues take turns."""
        subscriptions = self._subscriptions
        for subscription in subscriptions.copy():
            subscriptions.rotate(-1)
            if received := subscription.source.take():
                subscription.callback(self._message(received, subscription.no_ack))
                return True
        return False

    def close(self) -> None:
        # A forked child closes the connections that it inherits, but the leases are its parent's.
        if not self.closed and self._pid == os.getpid():
            for subscription in self._subscriptions.copy():
                self.basic_cancel(subscription.tag)
            for feed in list(self._slots.feeds):
                feed.close()
        super().close()

    def _message(self, received: Received, no_ack: bool) -> Any:
        tag = received.envelope["properties"]["delivery_tag"] = new_id()
        message = self.Message(received.envelope, channel=self)
        message.received = received
        if isinstance(received, Delivery) and received.is_revoked:
            _requests.note_revocation(received)
        if no_ack:
            received.ack()
        else:
            self._unacked[tag] = received
        return message

    def _binding(self, queue: str, exchange: str, routing_key: str) -> Binding:
        return Binding(exchange, self.typeof(exchange).type, routing_key or "", queue)

    def _is_broadcast(self, binding: Binding) -> bool:
        return binding.kind == "fanout" and binding.queue in self._temporary and not _is_internal(binding.exchange)

    def _is_task_queue(self, queue: str) -> bool:
        is_ephemeral = any(_is_internal(it.exchange) or self._is_broadcast(it) for it in self._bindings.get(queue, ()))
        return not (is_ephemeral or _names.is_result_queue(queue))

    def _size(self, queue: str) -> int:
        path = route("resources", "queues", queue, "depth")
        try:
            return int(self._broker.client.request("GET", path, query={"group": _names.GROUP, "limit": 1})["ready"])
        except NotFound as error:
            raise ChannelError(f"NOT_FOUND - no queue {queue!r}", (50, 10), "Channel.queue_declare", "404") from error

    def _purge(self, queue: str, **fields: object) -> int:
        body = {"queue": queue, "all": True, **fields}
        try:
            return int(self._broker.client.request("POST", route("purge"), json=body, repeatable=True)["pending"])
        except NotFound:
            return 0


def _is_internal(exchange: str) -> bool:
    return exchange.endswith(".pidbox") or _apps.is_event_exchange(exchange)
