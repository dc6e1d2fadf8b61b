"""URLs, TLS, routing, repeated publishes and warnings."""

import subprocess
from datetime import UTC, datetime

import pytest
import shop
from kombu import Connection
from rig import AUTH, HERE, PATIENCE, token, until

from queen_client import Client, Invalid, NotFound, Unavailable
from queen_client.celery import _envelope
from queen_client.testing import running_broker


@pytest.mark.parametrize(("call", "countdown"), [("push", None), ("commit", 3600)])
def test_a_publish_that_celery_repeats_is_stored_once(new_site, monkeypatch, call, countdown):
    site, original = new_site(), getattr(Client, call)

    def lose_response(*args, **options):
        monkeypatch.undo()
        original(*args, **options)
        raise Unavailable("no response", may_have_taken_effect=True)

    monkeypatch.setattr(Client, call, lose_response)
    for total in (1, 2):
        site.send("step", "pay", countdown=countdown, task_id="same")
        assert len(site.timers() + site.messages("same")) == total


def test_topic_exchanges_and_broadcasts_are_routed(site):
    site.send("step", "topic", exchange=f"{site.name}-regions", routing_key="eu.it.rome")
    site.send("step", "broadcast", queue=f"{site.name}-all")
    site.wait("topic")
    site.wait("broadcast")
    with pytest.raises(NotFound, match="no queue is bound"):
        site.send("step", "nowhere", exchange=f"{site.name}-regions", routing_key="us")


def test_headers_keep_their_types(site):
    now = datetime.now(UTC)
    [message] = site.messages(site.send("step", "typed", headers={"sent": now}).id)
    assert _envelope.unpack(message["data"])["headers"]["sent"] == now


@pytest.mark.parametrize("address", ["queen://secret@host", "queen://host;queen://secret@other", "queen://host/0"])
def test_a_url_with_a_user_or_a_path_is_refused(address):
    with pytest.raises(Invalid) as raised:
        Connection(address).as_uri()
    assert "secret" not in str(raised.value)


def test_tls_from_the_url_or_the_environment(tmp_path, monkeypatch):
    certificate, key, admin = str(tmp_path / "crt"), str(tmp_path / "key"), token("--role", "admin")
    command = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1".split()
    subprocess.run([*command, "-out", certificate, "-keyout", key], check=True, capture_output=True)
    with running_broker(**AUTH, QUEEN_TLS_CERT_FILE=certificate, QUEEN_TLS_KEY_FILE=key) as url:
        address = url.replace("https://", f"queens://:{admin}@")
        shop.create({"broker_url": address, "broker_use_ssl": {"ca_certs": certificate}}).send_task("a")
        for name, value in {"QUEEN_URL": f"{url},{url}", "QUEEN_TOKEN": admin, "QUEEN_CA_FILE": certificate}.items():
            monkeypatch.setenv(name, value)
        shop.create({"broker_url": "queen://"}).send_task("b")
        with Client.from_env() as client:
            assert client.request("GET", "/api/v1/messages", query={"queue": "celery"})["total"] == 2


def test_a_worker_warns_of_what_is_missing_and_changes_nothing(new_site):
    site = new_site(is_set_up=False)
    before = site.admin.configure(site.name, {"preset": "none", "completedRetentionSeconds": 0})
    site.admin.request("PUT", f"/api/v1/limits/{site.name}", json={"maxInFlight": 5})
    reader = token("--grant", f"produce,consume,read queue={site.name}*", "--grant", f"write kv={site.name}")
    site.settings["broker_url"] = site.broker_url(reader)
    site.worker(pool="solo")
    site.send("early", "x").get(PATIENCE)
    for text in ("preset", "completed retention", "separator", "set acks_late", "not declared", "unread results"):
        assert text in site.log()
    assert site.admin.configure(site.name) == before

    variables = {"QUEEN_URL": site.urls[0], "QUEEN_TOKEN": site.admin_token}
    assert site.python("-m", "queen_client.celery", "--namespace", site.name, **variables).wait(PATIENCE) == 0
    until(lambda: f"declared {site.name}.control" in site.log())


def test_a_worker_says_what_its_token_cannot_check(site):
    assert f"cannot check the preset and retention of the queue {site.name!r}" in site.log()


def test_an_ignored_priority_is_logged_once(new_site, caplog):
    site = new_site(is_set_up=False)
    for priority, warnings in [(None, 0), (5, 1), (6, 1)]:
        site.send("step", "urgent", priority=priority)
        assert caplog.text.count("ignores the priority") == warnings


def test_the_guides_setup_causes_no_warning(new_site):
    site = new_site()
    site.settings["broker_url"] = site.broker_url(site.admin_token)
    site.worker(pool="solo")
    assert "WARNING/" not in site.log()


def test_the_guides_example(new_site):
    site, example = new_site(is_set_up=False), HERE.parent / "examples/on_celery"
    variables = {"QUEEN_URL": site.urls[0], "QUEEN_TOKEN": site.admin_token}
    site.python("-m", "celery", "--workdir", example, *"-A payments worker -P solo".split(), **variables)
    assert site.python(example / "payments.py", **variables).wait(PATIENCE) == 0
    assert "charged 1200 to account 7" in site.log() and "invoiced acme for May" in site.log()
    assert (example / "queues.toml").read_text() in (HERE / "../../../docs/celery.md").read_text()
