"""The logbook's table."""

# mypy: allow-subclassing-any

from django.db import models


class Entry(models.Model):
    flight = models.CharField(max_length=40, unique=True)
    aircraft = models.CharField(max_length=6, db_index=True)
    # Of this flight and all earlier ones of the aircraft.
    total_miles = models.PositiveIntegerField()
