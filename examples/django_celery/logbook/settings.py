"""The settings of Django and Celery."""

SECRET_KEY = "insecure: this example serves no pages"
INSTALLED_APPS = ["logbook"]
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
TIME_ZONE = "America/New_York"
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": "logbook.sqlite3",
        "OPTIONS": {"init_command": "PRAGMA journal_mode=WAL"},
    }
}

# The nodes are in QUEEN_URL, and the token is in QUEEN_TOKEN.
CELERY_BROKER_URL = "queen://"
CELERY_RESULT_BACKEND = "rpc://"
# By default, Celery reconnects to the database for each task.
CELERY_DB_REUSE_MAX = 1000
CELERY_BEAT_SCHEDULE = {"progress": {"task": "logbook.tasks.log_progress", "schedule": 5}}
