"""kombu's channel: maps declarations, consumers and acks to the transport's parts."""

import os
import uuid
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, TypeVar
from weakref import WeakValueDictionary

from amqp.protocol import queue_declare_ok_t
from kombu.exceptions import ChannelError
from kombu.transport import virtual

from .._encoding import route
from .._errors import Forbidden, NotFound
from .._message import new_id
from . import _apps, _names, _publishing, _requests, _retries, _setup, _timers
from ._bindings import Binding, default_binding
from ._broker import Broker, shared
from ._delivery import Delivery
from ._envelope import Envelope
from ._feed import Feed
from ._fetcher import Fetcher
from ._listener import Listener
from ._options import refuse_prefix, shortest
from ._replies import ReplySource
from ._reports import Reporter
from ._slots import Slots
from ._source import Received, Source

T = TypeVar("T")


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
        self._replies: deque[str] = connection.reply_queues
        self._timeout: float | None = connection.timeouts.call
        self._fetcher = Fetcher(self._settings)
        self._slots = Slots()
        self._reporters: set[Reporter] = set()
        self._subscriptions: deque[_Subscription] = deque()
        # Weak, because Celery never acks a task that has lost its lease.
        self._unacked: WeakValueDictionary[str, Received] = WeakValueDictionary()

    @property
    def _broker(self) -> Broker:
        return shared(self._settings)

    def queue_declare(self, queue: str = "", passive: bool = False, auto_delete: bool = False, **_: Any) -> Any:
        """The first push or pop creates the queue."""
        queue, count = queue or f"amq.gen-{uuid.uuid4()}", None
        if not _names.is_uuid(queue):
            if auto_delete:
                self._temporary.add(queue)
        elif not passive:
            if not auto_delete:
                self._bind(queue, default_binding(queue))
            elif queue not in self._replies:
                self._replies.appendleft(queue)
        if passive and self._is_task_queue(queue):
            if (count := self._count(queue)) is None:
                raise ChannelError(f"NOT_FOUND - no queue {queue!r}", (50, 10), "Channel.queue_declare", "404")
        elif self._is_task_queue(queue) and not _apps.discards_message_count():
            # A token that may only produce can declare too.
            with suppress(Forbidden):
                count = self._count(queue)
        return queue_declare_ok_t(queue, count or 0, 0)

    def queue_bind(self, queue: str, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        if queue in self._replies:
            self._temporary.add(queue)
        self._bind(queue, self._binding(queue, exchange, routing_key))
        if _names.is_uuid(queue) and self._is_task_queue(queue):
            self._bind(queue, default_binding(queue))

    def get_table(self, exchange: str) -> list[tuple[str, str, str]]:
        bindings = self._call(lambda it: it.bindings.of(exchange))
        return [(it.pattern, "", it.queue) for it in bindings if it.queue]

    def exchange_delete(self, exchange: str, if_unused: bool = False, nowait: bool = False) -> None:
        """As on Redis, a queue with messages stays bound."""
        for pattern, _, queue in self.get_table(exchange):
            if not self._size(queue):
                self.queue_unbind(queue, exchange, pattern)
        self.state.exchanges.pop(exchange, None)

    def queue_unbind(self, queue: str, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        binding = self._binding(queue, exchange, routing_key)
        if not _is_internal(exchange):
            self._call(lambda it: it.bindings.remove(binding))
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

    def basic_publish(self, message: Envelope, exchange: str, routing_key: str, **options: Any) -> None:
        timeout = shortest(options.get("timeout"), options.get("confirm_timeout")) or self._timeout
        try:
            self._broker.call(timeout, lambda it: _publishing.publish(it, message, exchange or "", routing_key or ""))
        except NotFound as error:
            # A fanout exchange need not have listeners.
            if error.code != _publishing.UNROUTABLE or self.typeof(exchange).type != "fanout":
                raise

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        self._slots.resize(prefetch_count)

    def basic_consume(
        self, queue: str, no_ack: bool, callback: Callable[[Any], object], consumer_tag: str, **_: Any
    ) -> None:
        def add(source: Source) -> None:
            self._subscriptions.append(_Subscription(consumer_tag, source, callback, no_ack))

        broker, bindings = self._broker, self._bindings.get(queue, [])
        if self._is_task_queue(queue):
            refuse_prefix(self.connection.client)
            reporter = broker.reporter(queue) if _apps.is_task_consumer(callback) else None
            if reporter:
                self._reporters.add(reporter)
            add(Feed(broker, queue, self._slots, self._wake, reporter))
            if _apps.uses_rpc_backend():
                _setup.check_results(broker)
        elif self._is_reply_queue(queue):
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
        if self._is_reply_queue(queue):
            received = self._broker.results.get(queue)
        elif self._is_task_queue(queue):
            received = self._call(lambda it: self._fetcher.get(it, queue))
        else:
            # As on Redis, only a consumer receives broadcasts.
            return None
        return received and self._message(received, no_ack)

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        """As on Redis, `multiple` has no effect."""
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
            self._fetcher.close()
            for reporter in self._reporters:
                reporter.flush()
        super().close()

    def _call(self, function: Callable[[Broker], T]) -> T:
        return self._broker.call(self._timeout, function)

    def _bind(self, queue: str, binding: Binding) -> None:
        if binding in self._bindings.get(queue, ()):
            return
        if not _is_internal(binding.exchange):
            stored = replace(binding, queue=None, pattern="") if self._is_broadcast(binding) else binding
            self._call(lambda it: it.bindings.add(stored))
        self._bindings.setdefault(queue, []).append(binding)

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
        return not (is_ephemeral or self._is_reply_queue(queue))

    def _is_reply_queue(self, queue: str) -> bool:
        """`rpc://` declares a UUID with `auto_delete` and no exchange. Celery binds every task queue."""
        return queue in self._replies and not self._bindings.get(queue)

    def _size(self, queue: str) -> int:
        return self._count(queue) or 0

    def _count(self, queue: str) -> int | None:
        path = route("resources", "queues", queue, "depth")
        try:
            depth = self._call(lambda it: it.client.request("GET", path, query={"group": _names.GROUP, "limit": 1}))
        except NotFound:
            return None
        return int(depth["ready"])

    def _purge(self, queue: str, **fields: object) -> int:
        body = {"queue": queue, "all": True, **fields}
        try:
            return int(self._broker.client.request("POST", route("purge"), json=body, repeatable=True)["pending"])
        except NotFound:
            return 0


def _is_internal(exchange: str) -> bool:
    return exchange.endswith(".pidbox") or _apps.is_event_exchange(exchange)
