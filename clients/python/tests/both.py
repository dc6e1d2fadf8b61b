"""Lets one async test drive either client."""

import asyncio
import inspect
import threading
from concurrent.futures import Future

from queen_client import AsyncClient, Client, KindHandler


async def in_thread(function, *arguments, **options):
    """Unlike `asyncio.to_thread`, it has no limit, and a call that hangs does not keep the tests from ending."""
    result = Future()
    result.set_running_or_notify_cancel()

    def call():
        try:
            result.set_result(function(*arguments, **options))
        except BaseException as error:
            result.set_exception(error)

    threading.Thread(target=call, daemon=True).start()
    return await asyncio.wrap_future(result)


class Threaded:
    """Makes the methods of a blocking object awaitable."""

    def __init__(self, inner):
        self.inner = inner

    def __getattr__(self, name):
        found = getattr(self.inner, name)
        if found is None or isinstance(found, str | bool):
            return found
        if not inspect.ismethod(found):
            return Threaded(found)
        if name in ("stop", "transaction"):
            return found
        return lambda *arguments, **options: in_thread(found, *arguments, **options)


class ThreadedClient(Threaded):
    """A `Client` with the interface of `PlainHandlerClient`."""

    def __init__(self, *arguments, **options):
        super().__init__(Client(*arguments, **options))

    async def submit(self, *arguments, **options):
        return asyncio.wrap_future(await in_thread(self.inner.submit, *arguments, **options))

    def worker(self, *arguments, **options):
        return Threaded(self.inner.worker(*arguments, **options))

    def batch_worker(self, *arguments, **options):
        return Threaded(self.inner.batch_worker(*arguments, **options))

    def worker_for(self, *arguments, **options):
        return Threaded(self.inner.worker_for(*arguments, **options))

    async def enqueue(self, *arguments, **options):
        return Threaded(await in_thread(self.inner.enqueue, *arguments, **options))

    async def commit(self, *arguments, **options):
        return [Threaded(it) for it in await in_thread(self.inner.commit, *arguments, **options)]

    def job(self, *arguments, **options):
        return Threaded(self.inner.job(*arguments, **options))

    def batch(self, *arguments, **options):
        return ThreadedBatch(self.inner.batch(*arguments, **options))

    def batch_of(self, *arguments, **options):
        return ThreadedBatch(self.inner.batch_of(*arguments, **options))


class ThreadedBatch(Threaded):
    async def __aenter__(self):
        await in_thread(self.inner.__enter__)
        return self

    async def __aexit__(self, *raised):
        await in_thread(self.inner.__exit__, *raised)

    async def dead_letters(self):
        for letter in await in_thread(list, self.inner.dead_letters()):
            yield letter


class PlainHandlerClient(AsyncClient):
    """An `AsyncClient` that also takes plain handlers, and calls them on the event loop."""

    def worker(self, queue, group, handler, **options):
        return super().worker(queue, group, awaiting(handler), **options)

    def batch_worker(self, queue, group, handler, **options):
        return super().batch_worker(queue, group, awaiting(handler), **options)

    def worker_for(self, *arguments, without_kind=None, **options):
        *group, handlers = arguments
        handlers = [KindHandler(kind, awaiting(function)) for kind, function in handlers]
        return super().worker_for(*group, handlers, without_kind=without_kind and awaiting(without_kind), **options)


def awaiting(handler):
    async def handle(*arguments):
        result = handler(*arguments)
        return await result if inspect.isawaitable(result) else result

    return handle
