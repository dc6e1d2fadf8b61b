"""A logbook for each aircraft. Django loads the Celery application here, for `shared_task`."""

from .celery import app as celery_app

__all__ = ["celery_app"]
