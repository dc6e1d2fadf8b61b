"""The bindings of task queues to named exchanges, as keys that every producer can read."""

from collections.abc import Sequence
from dataclasses import asdict, dataclass
from urllib.parse import quote

from .._sync import Client


@dataclass(frozen=True, slots=True)
class Binding:
    exchange: str
    kind: str
    pattern: str
    # None stands for all `Broadcast` queues, which come and go with their workers.
    queue: str | None

    def matches(self, exchange: str, routing_key: str) -> bool:
        if exchange != self.exchange:
            return False
        if self.kind == "topic":
            return _matches(self.pattern.split("."), routing_key.split("."))
        return self.kind == "fanout" or routing_key == self.pattern

    def key(self) -> str:
        return _path(self.exchange, self.pattern, self.queue or "")


class Bindings:
    def __init__(self, client: Client, namespace: str) -> None:
        self._kv = client.kv
        self._namespace = namespace

    def has(self, binding: Binding) -> bool:
        entry = self._kv.get(self._namespace, binding.key())
        return entry is not None and entry.value == asdict(binding)

    def add(self, binding: Binding) -> None:
        if not self.has(binding):
            self._kv.put(self._namespace, binding.key(), asdict(binding), ttl=None)

    def remove(self, binding: Binding) -> None:
        self._kv.delete(self._namespace, binding.key())

    def of(self, exchange: str) -> list[Binding]:
        return [Binding(**entry.value) for entry in self._kv.scan(self._namespace, _path(exchange, ""))]

    def lookup(self, exchange: str, routing_key: str) -> set[str | None]:
        return {binding.queue for binding in self.of(exchange) if binding.matches(exchange, routing_key)}


def default_binding(queue: str) -> Binding:
    """Stored only for a task queue whose name is a UUID, to tell it from a caller's reply queue."""
    return Binding("", "direct", queue, queue)


def _path(*parts: str) -> str:
    return "/".join(["binding", *(quote(part, safe="") for part in parts)])


def _matches(pattern: Sequence[str], words: Sequence[str]) -> bool:
    """As in AMQP, `*` is one word and `#` any number of words."""
    if not pattern:
        return not words
    if pattern[0] == "#":
        return any(_matches(pattern[1:], words[skipped:]) for skipped in range(len(words) + 1))
    return bool(words) and pattern[0] in ("*", words[0]) and _matches(pattern[1:], words[1:])
