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
