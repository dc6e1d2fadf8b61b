"""Chooses the handler of a job by its kind."""

import asyncio
from collections.abc import Callable, Collection, Sequence
from typing import Any

from ._errors import Invalid
from ._handlers import Handler
from ._hints import has_decimal
from ._job import Job, UnknownKind
from ._kinds import KindHandler
from ._message import Hooks
from ._options import WorkerOptions, WorkerSettings


class Dispatch:
    def __init__(self, handlers: Sequence[KindHandler], skip: Collection[str], other: Callable[[Job], Any] | None):
        if not handlers or not all(isinstance(it, KindHandler) for it in handlers) or isinstance(skip, str):
            raise Invalid("expected a list of handlers, such as [kind.handle(function)], and a list of names to skip")
        names = [it.kind.name for it in handlers] + list(set(skip))
        if repeated := next((it for it in names if names.count(it) > 1), None):
            raise Invalid(f"the kind {repeated} has two handlers, or is also skipped")
        self._handlers = {(it.kind.queue, it.kind.name): it for it in handlers}
        self._skip, self._without_kind = frozenset(skip), other

    def workers(self, group: str, options: WorkerOptions, hooks: Hooks, is_async: bool) -> list[Any]:
        """The settings and the handler for each queue."""

        def call(job: Job) -> object:
            if handler := self._handlers.get((job.queue, job.kind or "")):
                return handler.function(handler.kind._read(job.data), job)
            if job.kind in self._skip:
                return asyncio.sleep(0) if is_async else None
            if self._without_kind and not job.kind:
                return self._without_kind(job)
            raise UnknownKind(job.kind or "")

        if options.get("result_ttl") is not None and not self._without_kind:
            raise Invalid("a worker's result_ttl applies only to jobs without a kind: give it to each JobKind")
        each = [WorkerSettings.of(queue, group, options) for queue in dict.fromkeys(it for it, _ in self._handlers)]
        for settings in each:
            settings.result_ttls = {it.kind.name: it.kind.result_ttl for it in self._handlers.values()}
            settings.keeps_digits = any(has_decimal(it.kind.payload) for it in self._handlers.values())
        results = {it.kind.name: it.kind.result or Any for it in self._handlers.values()}
        return [(settings, Handler(call, settings, hooks, results)) for settings in each]
