"""What remains to be done for an ordered retry after its message's ack."""

from time import monotonic

from .._commits import commit_alone
from .._errors import QueenError
from .._runtime import warn
from .._transaction import Transaction
from .._transport import Transport
from . import _retries, _timers
from ._delivery import Delivery
from ._lookups import Lookup


async def wake_if_revoked(transport: Transport, namespace: str, delivery: Delivery) -> None:
    """`revoke` leaves a leased message alone."""
    key = _timers.revoked_key(delivery.envelope["headers"].get("id"))
    end = monotonic() + transport.deadline
    try:
        if await Lookup(transport, namespace, lambda: monotonic() < end).read([key]):
            await _timers.wake(transport, delivery.address)
    except QueenError as error:
        warn(transport.runtime, "%r waits for its retry even if it is revoked: %s", delivery.job, error)


async def remove_record(transport: Transport, namespace: str, delivery: Delivery) -> None:
    writes = Transaction()
    _retries.remove(writes, namespace, _retries.record_key(delivery.job), delivery.record)
    try:
        await commit_alone(transport, writes)
    except QueenError as error:
        warn(transport.runtime, "cannot delete the retry of %r, which is left to expire: %s", delivery.job, error)
