"""Versions of Celery, and applications that do not import the transport."""

import warnings

from celery.worker.request import Request
from rig import PATIENCE

from queen_client.celery import _versions

UNEDITED = """
import json, os, sys, celery
app = celery.Celery()
app.config_from_object(json.loads(os.environ["SHOP"]) | json.loads(sys.argv[1]))
app.send_task("step", sys.argv[2:])
"""


def test_the_installed_version_is_tested_and_has_all_hooks():
    with warnings.catch_warnings(action="error"):
        _versions.warn_if_untested()
    assert _versions.missing_order_hooks() == []


def test_an_untested_version_gets_a_warning(site):
    assert site.python("-c", "import celery; celery.__version__ = '5.50.0'; import shop").wait(PATIENCE) == 0
    assert "not tested with Celery 5.50.0: use 5.5 to 5.7" in site.log()


def test_a_missing_hook_is_named(monkeypatch):
    monkeypatch.delattr(Request, "cancel")
    assert _versions.missing_order_hooks.__wrapped__() == ["celery.worker.request.Request.cancel"]


def test_the_environment_alone_switches_an_application(site):
    variables = {"CELERY_LOADER": "queen_client.celery:Loader", "CELERY_BROKER_URL": site.broker_url(site.token)}
    assert site.python("-c", UNEDITED, '{"broker_url": "memory://"}', "by-loader", **variables).wait(PATIENCE) == 0
    site.wait("by-loader", "end")


def test_the_settings_alone_switch_an_application(site):
    settings = '{"broker_transport": "queen_client.celery:Transport"}'
    assert site.python("-c", UNEDITED, settings, "by-settings").wait(PATIENCE) == 0
    site.wait("by-settings", "end")
