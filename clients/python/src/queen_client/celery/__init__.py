"""Queen as Celery's broker. Importing this package registers `queen://` and `queens://`."""

from celery import signals
from celery.loaders.app import AppLoader
from celery.worker.consumer import Gossip, Mingle
from kombu.transport import TRANSPORT_ALIASES

from . import _requests
from ._transport import Transport
from ._versions import warn_if_untested as _warn_if_untested

__all__ = ["Loader", "Transport"]


class Loader(AppLoader):  # type: ignore[misc]
    """With `CELERY_LOADER=queen_client.celery:Loader`, Celery itself imports this package."""


_warn_if_untested()
TRANSPORT_ALIASES.update(dict.fromkeys(("queen", "queens"), f"{__name__}:Transport"))
Mingle.compatible_transports.add(Transport.driver_type)
Gossip.compatible_transports.add(Transport.driver_type)
signals.task_received.connect(_requests.on_received)
