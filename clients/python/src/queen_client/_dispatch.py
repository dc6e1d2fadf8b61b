"""Chooses the handler of a job by its kind."""

import asyncio
from collections.abc import Callable, Collection, Sequence
from typing import Any, cast

from ._errors import Invalid
from ._handlers import Handler
from ._hints import has_decimal
from ._job import Job, UnknownKind
from ._kinds import KindHandler
from ._message import Hooks
from ._options import WorkerOptions, WorkerSettings
from ._runtime import log

_LOGGED_KINDS_MAX = 256


class Dispatch:
    def __init__(
        self,
        group: str | Sequence[KindHandler] | None,
        handlers: Sequence[KindHandler] | None,
        skip: Collection[str],
        other: Callable[[Job], Any] | None,
    ) -> None:
        """Takes the arguments of `worker_for`, whose first is the handlers if it names no group."""
        if handlers is None and not isinstance(group, str):
            group, handlers = None, group
        if not handlers or not all(isinstance(it, KindHandler) for it in handlers) or isinstance(skip, str):
            raise Invalid("expected a list of handlers, such as [kind.handle(function)], and a list of names to skip")
        self._handlers: dict[tuple[str, str], KindHandler] = {}
        for it in handlers:
            if (it.kind.queue, it.kind.name) in self._handlers or it.kind.name in skip:
                raise Invalid(f"the kind {it.kind.name} has two handlers, or is also skipped")
            self._handlers[it.kind.queue, it.kind.name] = it
        self._skip, self._without_kind = frozenset(skip), other
        self._groups = _groups(handlers) if group is None else {it.kind.queue: cast(str, group) for it in handlers}
        self._logged: dict[tuple[str, str | None], object] = {}

    def functions(self) -> list[Callable[..., object]]:
        return [it.function for it in self._handlers.values()] + ([self._without_kind] if self._without_kind else [])

    def workers(self, options: WorkerOptions, hooks: Hooks, is_async: bool) -> list[Any]:
        """The settings and the handler for each queue."""

        def call(job: Job) -> object:
            if handler := self._handlers.get((job.queue, job.kind or "")):
                return handler.function(handler.kind._read(job.data), job)
            if job.kind in self._skip:
                return asyncio.sleep(0) if is_async else None
            if self._without_kind and not job.kind:
                return self._without_kind(job)
            self._log_unknown(job)
            raise UnknownKind(job.kind or "")

        if options.get("result_ttl") is not None and not self._without_kind:
            raise Invalid("a worker's result_ttl applies only to jobs without a kind: give it to each JobKind")
        each = [WorkerSettings.of(queue, group, options) for queue, group in self._groups.items()]
        for settings in each:
            settings.result_ttls = {it.kind.name: it.kind.result_ttl for it in self._handlers.values()}
            kinds = [it.kind for it in self._handlers.values() if it.kind.queue == settings.queue]
            settings.time_limits = {kind.name: kind.time_limit for kind in kinds if kind.time_limit}
            settings.keeps_digits = any(has_decimal(it.kind.payload) for it in self._handlers.values())
        results = {it.kind.name: it.kind.result or Any for it in self._handlers.values()}
        return [(settings, Handler(call, settings, hooks, results)) for settings in each]

    def _log_unknown(self, job: Job) -> None:
        # With `setdefault`, only one of several threads finds its own marker.
        marker = object()
        if len(self._logged) < _LOGGED_KINDS_MAX and self._logged.setdefault((job.queue, job.kind), marker) is marker:
            jobs = f"the unknown kind {job.kind!r}" if job.kind else "jobs without a kind"
            log.warning("the worker has no handler for %s in the queue %r, and returns those jobs", jobs, job.queue)


def _groups(handlers: Sequence[KindHandler]) -> dict[str, str]:
    """The group that the kinds name for each queue."""
    groups: dict[str, str] = {}
    for kind, _ in handlers:
        if kind.group is None:
            raise Invalid(f"the kind {kind.name} names no group: give it `group`, or pass a group to worker_for")
        if (other := groups.setdefault(kind.queue, kind.group)) != kind.group:
            problem = f"the kinds of the queue {kind.queue!r} name different groups, {other!r} and {kind.group!r}"
            raise Invalid(f"{problem}: use a worker for each that skips the other's kinds, or pass a group")
    return groups
