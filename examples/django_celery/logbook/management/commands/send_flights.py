# mypy: allow-subclassing-any

import json
import lzma
from argparse import ArgumentParser

from django.core.management.base import BaseCommand

from ...tasks import record_flight

FLIGHT_ID = "{carrier}-{flight}-{year}-{month}-{day}-{origin}-{sched_dep_time}"


class Command(BaseCommand):
    help = "Send a task for each flight that departed. It is safe to send a file again."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("file", help="flights as JSON lines, compressed with xz")

    def handle(self, file: str, **options: object) -> None:
        with lzma.open(file) as lines:
            for row in map(json.loads, lines):
                if row["dep_time"] != "NA":
                    flight = FLIGHT_ID.format_map(row)
                    record_flight.delay(row["tailnum"], flight, int(row["distance"]))
