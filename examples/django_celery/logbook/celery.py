"""Celery's usual setup for Django, and the import that adds the queen:// transport."""

import os

import queen_client.celery  # noqa: F401
from celery import Celery

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "logbook.settings")

app = Celery("logbook")
app.config_from_object("django.conf:settings", namespace="CELERY")
app.autodiscover_tasks()
