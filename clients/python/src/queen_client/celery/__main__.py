"""Declares the transport's ephemeral queues, for applications whose own token may not."""

import argparse
import sys

from .._errors import QueenError
from ._broker import Broker
from ._settings import DEFAULT_NAMESPACE, Settings
from ._setup import declare_ephemeral

parser = argparse.ArgumentParser(
    prog="python -m queen_client.celery",
    description="Declare the ephemeral queues for Celery's control commands and events.",
    epilog="Uses QUEEN_URL, QUEEN_TOKEN and QUEEN_CA_FILE.",
)
parser.add_argument("--namespace", default=DEFAULT_NAMESPACE, help="the transport option of that name")
try:
    declared = declare_ephemeral(Broker(Settings.from_env(parser.parse_args().namespace)))
except QueenError as error:
    sys.exit(f"cannot declare the queues: {error}")
print(f"declared {', '.join(declared)}" if declared else "the queues are already declared")
