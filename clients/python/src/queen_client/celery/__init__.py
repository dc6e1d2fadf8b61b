"""Queen as Celery's broker. Importing this package registers `queen://` and `queens://`."""

from celery import signals
from celery.worker.consumer import Gossip, Mingle
from kombu.transport import TRANSPORT_ALIASES

from . import _requests
from ._transport import Transport

__all__ = ["Transport"]

TRANSPORT_ALIASES.update(dict.fromkeys(("queen", "queens"), f"{__name__}:Transport"))
Mingle.compatible_transports.add(Transport.driver_type)
Gossip.compatible_transports.add(Transport.driver_type)
signals.task_received.connect(_requests.on_received)
