"""The kinds of job of a service with many customers. Its web processes and its workers share them."""

from dataclasses import dataclass
from typing import TypedDict

from queen_client import JobKind


@dataclass
class Mail:
    tenant: str
    to: str
    text: str


@dataclass
class Digest:
    tenant: str
    subscribers: list[str]


@dataclass
class Event:
    tenant: str
    endpoint: str
    id: str


@dataclass
class Edit:
    tenant: str
    page: str


@dataclass
class Export:
    tenant: str
    pages: int


@dataclass
class Import:
    tenant: str
    archive: str
    notify: str


@dataclass
class Document:
    tenant: str
    name: str


class Report(TypedDict):
    to: str


send_mail = JobKind("mail.send", Mail, queue="mail", group="app", key=lambda mail: mail.tenant)
# Of a customer's digests, one runs at a time, and only the newest waits.
send_digest = JobKind(
    "mail.digest", Digest, queue="mail", group="app", key=lambda it: it.tenant, unique=lambda _: "weekly"
)
# The events of one endpoint arrive in order, and each is stored once.
webhook = JobKind(
    "webhook",
    Event,
    queue="webhooks",
    group="app",
    key=lambda it: it.tenant,
    partition=lambda it: it.endpoint,
    id=lambda it: it.id,
)
index = JobKind(
    "index", Edit, queue="search", group="app", key=lambda it: it.tenant, debounce=lambda it: it.page, delay=1
)
export = JobKind("export", Export, queue="reports", group="app", key=lambda it: it.tenant, result=str, result_ttl=3600)
report = JobKind("report", Report, queue="reports", group="app", key=lambda _: "staff")


def tenant_of(payload: Document | Import) -> str:
    return payload.tenant


import_done = JobKind("import.done", Import, queue="documents", group="app", key=tenant_of)
parse_failed = JobKind("document.failed", Document, queue="documents", group="app", key=tenant_of)
parse = JobKind(
    "document.parse",
    Document,
    queue="documents",
    group="app",
    key=tenant_of,
    priority="low",
    time_limit=60,
    on_failure=parse_failed,
)
# A user waits for this one. It passes the customer's import, and is useless after 30 seconds.
preview = JobKind(
    "document.preview",
    Document,
    queue="documents",
    group="app",
    key=tenant_of,
    priority="high",
    expiry=30,
    result=str,
    result_ttl=60,
)
