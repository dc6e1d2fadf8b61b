"""Calls the application's handler inside its trace and its middleware, and turns what it does into an outcome."""

import inspect
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager, AbstractContextManager, AsyncExitStack, ExitStack
from typing import Any

from . import _django, _tracing
from ._decoding import Unreadable
from ._errors import Invalid
from ._job import UNSTORABLE, DeadLetter, Job, Retry
from ._message import Hooks
from ._options import WorkerSettings
from ._round_trip import Declared

_GENERATOR = "the handler is a generator, whose body does not run when it is called: remove its yield"
_ANY_RESULT = Declared(Any, "result", UNSTORABLE)


class WrongHandler(Invalid):
    """The handler cannot work with this client."""


class _Raised:
    """Remembers the last exception that has reached a middleware, which may suppress it (rule W20)."""

    def __init__(self) -> None:
        self._error: BaseException | None = None

    def note(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        self._error = error or self._error

    def reraise(self) -> None:
        if self._error:
            raise self._error


class Handler:
    """In a worker for kinds of job, `results` has the type of each kind's result."""

    def __init__(
        self,
        function: Callable[[Any], Any],
        settings: WorkerSettings,
        hooks: Hooks,
        results: Mapping[str, Any] | None = None,
    ) -> None:
        if not callable(function):
            raise Invalid(f"the handler must be a function, not {function!r}")
        bodies = (function, type(function).__call__)
        if any(inspect.isgeneratorfunction(it) or inspect.isasyncgenfunction(it) for it in bodies):
            raise Invalid(_GENERATOR)
        self._function = function
        self._settings = settings
        self._hooks = hooks
        self._middleware = hooks.middleware
        self._results = {
            kind: Declared(hint, "result", UNSTORABLE, as_json=True) for kind, hint in (results or {}).items()
        }
        self._connections = _django.Connections()
        self._has_failed = False

    def call(self, job: Job) -> BaseException | None:
        """Returns what the handler raised."""
        try:
            if not (self._middleware or _tracing.IS_INSTALLED or _django.is_used()):
                return self._outcome(job, self._call_plain(job))
            result, raised = None, _Raised()
            with ExitStack() as outer:
                outer.enter_context(self._connections.recycled())
                self._enter_span(outer, job)
                try:
                    with ExitStack() as stack:
                        for middleware in self._middleware:
                            stack.enter_context(_synchronous(middleware.handle(job)))
                            stack.push(raised.note)
                        result = self._call_plain(job)
                    raised.reraise()
                except Retry as retry:
                    return retry
                return self._traced_outcome(job, result)
        except (SystemExit, KeyboardInterrupt) as error:
            failure = RuntimeError(f"the handler raised {error!r}")
            failure.__context__ = error
            return failure
        except BaseException as error:
            return error

    async def call_async(self, job: Job) -> BaseException | None:
        try:
            if self._has_failed:
                self._has_failed = False
                await _django.close_broken_async()
            result, raised = None, _Raised()
            with ExitStack() as outer:
                self._enter_span(outer, job)
                try:
                    async with AsyncExitStack() as stack:
                        for context in (middleware.handle(job) for middleware in self._middleware):
                            if isinstance(context, AbstractAsyncContextManager):
                                await stack.enter_async_context(context)
                            else:
                                stack.enter_context(context)
                            stack.push(raised.note)
                        pending = self._function(self._argument(job))
                        if not inspect.isawaitable(pending):
                            raise WrongHandler("the handler must be an async function: a plain one needs Client")
                        result = await pending
                    raised.reraise()
                except Retry as retry:
                    self._has_failed = True
                    return retry
                self._has_failed |= isinstance(result, Retry | DeadLetter)
                return self._traced_outcome(job, result)
        except (GeneratorExit, KeyboardInterrupt, SystemExit):
            raise
        except BaseException as error:
            self._has_failed = True
            return error

    def _argument(self, job: Job) -> Job | list[Job]:
        if self._settings.is_batch:
            return [_readable(each) for each in (job, *job._followers)]
        return _readable(job)

    def _call_plain(self, job: Job) -> object:
        result = self._function(self._argument(job))
        if result is not None and inspect.isawaitable(result):
            raise TypeError("the handler returned an awaitable: an async handler needs AsyncClient")
        return result

    def _enter_span(self, stack: ExitStack, job: Job) -> None:
        if _tracing.IS_INSTALLED:
            stack.enter_context(_tracing.consumer_span(job, self._settings.group))

    def _traced_outcome(self, job: Job, result: object) -> BaseException | None:
        if isinstance(outcome := self._outcome(job, result), DeadLetter):
            _tracing.note_failure(outcome)
        return outcome

    def _outcome(self, job: Job, result: object) -> BaseException | None:
        # Returning an outcome instead of raising it must not complete the message.
        if isinstance(result, Retry | DeadLetter):
            return result
        if result is not None and (inspect.isgenerator(result) or inspect.isasyncgen(result)):
            raise TypeError(_GENERATOR)
        if job._doubt:
            raise job._doubt
        if ttl := self._settings.result_ttl_of(job.kind):
            try:
                json = self._results.get(job.kind or "", _ANY_RESULT).encode(self._hooks, result).json
            except Invalid as error:
                # Another run would repeat the handler's effects, and end in the same way.
                return DeadLetter(str(error))
            job._put_result(json, ttl)
        return None


def _readable(job: Job) -> Job:
    if isinstance(job.data, Unreadable):
        raise ValueError(f"the payload cannot be parsed: {job.data.reason}")
    return job


def _synchronous(context: object) -> AbstractContextManager[object]:
    if not isinstance(context, AbstractContextManager):
        raise TypeError(f"the middleware of a Client must return a plain context manager, not {context!r}")
    return context
