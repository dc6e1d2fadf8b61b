# mypy: allow-subclassing-any

from argparse import ArgumentParser

from django.core.management.base import BaseCommand

from ...tasks import report_miles


class Command(BaseCommand):
    help = "Wait for the flights of an aircraft to be recorded, and print its total miles."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("aircraft", help="a registration, such as N14228")

    def handle(self, aircraft: str, **options: object) -> str:
        return str(report_miles.delay(aircraft).get(timeout=600))
