"""Middleware and an encoder, as README.md shows them."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from queen_client import Client, Job, Message, Middleware

URLS = os.environ.get("QUEEN_URL", "http://localhost:6632")
tenant = ContextVar("tenant", default="none")


class Tenants(Middleware):
    @contextmanager
    def push(self, message: Message) -> Iterator[None]:
        message.headers["tenant"] = tenant.get()
        yield

    @contextmanager
    def handle(self, job: Job) -> Iterator[None]:
        tenant.set(job.headers["tenant"])  # Each job has a context of its own.
        yield


def encode(value: object) -> object:
    return sorted(value) if isinstance(value, set) else NotImplemented


client = Client(URLS, middleware=[Tenants()], encoder=encode)


def tag(job: Job) -> None:
    print(f"{tenant.get()}: {job.data}")
    worker.stop()


with client:
    tenant.set("acme")
    client.push("tags", {"sale", "new"})
    worker = client.worker("tags", "index", tag)
    worker.run()
