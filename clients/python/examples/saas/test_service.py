"""The service's unit tests. They need no broker."""

import pytest
from handlers import mark_failed, parse_document, send, send_to_all, summarize, write_export, write_report
from jobs import Digest, Document, Export, Import, Mail, Report
from service import cancel_import, edit_page, import_progress, sign_up, start_export, start_import

from queen_client import BatchCounts, Cancelled, DeadLetter, Failure
from queen_client.testing import RecordingClient, make_job, writes_of


def test_a_new_user_gets_two_mails() -> None:
    client = RecordingClient()
    sign_up(client, "acme", "ada@example.com")
    assert [(job.kind, job.key, job.delay) for job in client.enqueued] == [
        ("mail.send", "acme", None),
        ("mail.send", "acme", 86400),
    ]


def test_an_edit_calls_the_webhook_and_is_indexed_later() -> None:
    client = RecordingClient()
    edit_page(client, "acme", "home", 7)
    hook, indexing = client.enqueued
    assert (hook.kind, hook.partition, hook.id) == ("webhook", "acme/crm", "home-7")
    assert (indexing.kind, indexing.delay, indexing.payload) == ("index", 1, {"tenant": "acme", "page": "home"})


def test_an_export_is_known_by_its_id() -> None:
    client = RecordingClient()
    assert start_export(client, "acme", 3) == client.enqueued[0].id


def test_a_mail_without_an_address_is_not_tried_again() -> None:
    mail = Mail("acme", "ada", "Welcome")
    with pytest.raises(DeadLetter):
        send(mail, make_job(mail))


def test_a_digest_goes_to_each_subscriber() -> None:
    digest = Digest("acme", ["ada@example.com", "bob@example.com"])
    send_to_all(digest, job := make_job(digest))
    assert [it.payload["to"] for it in writes_of(job).jobs] == digest.subscribers


def test_the_report_is_mailed() -> None:
    request = Report(to="staff@example.com")
    write_report(request, job := make_job(request))
    assert [(it.kind, it.key) for it in writes_of(job).jobs] == [("mail.send", "staff")]


def test_an_export_continues_at_its_checkpoint() -> None:
    request = Export("acme", pages=4)
    write_export(request, job := make_job(request, checkpoint=2))
    assert writes_of(job).checkpoints == [3, 4]
    assert writes_of(job).progress == {"page": 4, "of": 4}


def test_a_cancelled_export_stops() -> None:
    request = Export("acme", pages=4)
    job = make_job(request, cancelled="cancelled")
    with pytest.raises(Cancelled):
        write_export(request, job)
    assert writes_of(job).checkpoints == []


def test_an_import_is_a_batch_of_its_documents() -> None:
    client = RecordingClient()
    start_import(client, "acme", "2026.zip", ["a.pdf", "b.pdf", "c.exe"], "ada@example.com")
    [batch] = client.batches
    assert batch.sealed and [part.id for part in batch.parts] == ["a.pdf", "b.pdf", "c.exe"]
    batch.completed, batch.failed = 1, 1
    assert import_progress(client, "acme", "2026.zip") == "2 of 3, 1 failed"
    cancel_import(client, "acme", "2026.zip")
    assert batch.cancelled


def test_a_document_that_is_not_a_pdf_file_is_not_tried_again() -> None:
    document = Document("acme", "c.exe")
    with pytest.raises(DeadLetter):
        parse_document(document, make_job(document))


def test_a_failed_document_is_marked() -> None:
    document = Document("acme", "c.exe")
    mark_failed(document, job := make_job(document, failure=Failure(kind="document.parse", error="not a PDF file")))
    assert [(it["key"], it["value"]) for it in writes_of(job).keys] == [("acme/c.exe", {"error": "not a PDF file"})]


def test_an_import_ends_with_a_summary() -> None:
    request = Import("acme", "2026.zip", "ada@example.com")
    summarize(request, job := make_job(request, batch=BatchCounts(total=3, completed=2, failed=1)))
    assert [it.payload["text"] for it in writes_of(job).jobs] == ["2026.zip: done, 2 imported, 1 failed"]
