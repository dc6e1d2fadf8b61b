"""What a process of the runner tells its supervisor, so that this can renew its leases and fail its overdue jobs."""

import ssl
from dataclasses import dataclass
from time import monotonic
from typing import Any

from . import _lease, _results
from ._blocking import BlockingRuntime
from ._commits import commit_alone
from ._encoding import encode, route
from ._errors import QueenError
from ._http import Endpoint
from ._runtime import log
from ._transaction import Transaction
from ._transport import Request, Transport


@dataclass(frozen=True)
class Route:
    """How one worker reaches the broker. A client certificate cannot be taken out of its context, and is missing."""

    urls: list[str]
    token: str | None
    # The authorities of the client's `tls` option in PEM, and what that verifies.
    trust: tuple[str, bool, int] | None
    timeout: float
    lease: int

    @classmethod
    def of(cls, transport: Transport, trust: tuple[str, bool, int] | None, lease: int) -> "Route":
        token = transport.tokens.cached() if transport.tokens else None
        return cls([endpoint.url for endpoint in transport.endpoints()], token, trust, transport.timeout, lease)

    def transport(self, tls: ssl.SSLContext | None = None) -> Transport:
        if self.trust and not tls:
            authorities, checks_name, mode = self.trust
            tls = ssl.create_default_context(cadata=authorities or None)
            tls.check_hostname, tls.verify_mode = checks_name, ssl.VerifyMode(mode)
        endpoints = [Endpoint(url, tls) for url in self.urls]
        return Transport(BlockingRuntime(has_failover=len(endpoints) > 1), endpoints, self.token, self.timeout, 5)


def trust_of(tls: ssl.SSLContext | None) -> tuple[str, bool, int] | None:
    if tls is None:
        return None
    authorities = "".join(map(ssl.DER_cert_to_PEM_cert, tls.get_ca_certs(binary_form=True)))
    return authorities, tls.check_hostname, int(tls.verify_mode)


@dataclass(frozen=True)
class Overdue:
    """A job that ignores its time limit."""

    worker: int
    ack: dict[str, Any]
    message_id: str
    result_ttl: int | None


def run(transport: Transport, work: Any) -> Any:
    assert isinstance(transport.runtime, BlockingRuntime)
    return transport.runtime.run(work)


async def fail(transport: Transport, jobs: list[Overdue], length: int) -> None:
    """Fails the messages of one worker, and releases what else their leases hold."""

    def parse(results: Any) -> list[tuple[bool, bool]]:
        return [(bool(it["success"]), bool(it.get("dlq"))) for _, it in zip(jobs, results, strict=True)]

    group = jobs[0].ack["consumerGroup"]
    body = encode({"consumerGroup": group, "acknowledgments": [job.ack for job in jobs]})
    try:
        results = await transport.send(Request("POST", route("ack", "batch"), body, parse), monotonic() + length)
        for job, (_, is_dead) in zip(jobs, results.value, strict=True):
            if is_dead and job.result_ttl:
                writes, key = Transaction(), _results.key(group, job.message_id)
                writes.put(_results.NAMESPACE, key, {"error": job.ack.get("error", "")}, ttl=job.result_ttl)
                await commit_alone(transport, writes)
    except QueenError as error:
        log.warning("cannot fail the overdue jobs, so they return when their leases expire: %s", error)
        return
    for lease_id in {job.ack["leaseId"] for job in jobs}:
        await _lease.release(transport, lease_id, monotonic() + transport.deadline, ())
