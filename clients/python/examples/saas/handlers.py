"""The service's workers. Run them with `python -m queen_client handlers:worker handlers:importer --processes 2`."""

import time

from jobs import (
    Digest,
    Document,
    Edit,
    Event,
    Export,
    Import,
    Mail,
    Report,
    export,
    import_done,
    index,
    parse,
    parse_failed,
    preview,
    report,
    send_digest,
    send_mail,
    webhook,
)

from queen_client import Client, DeadLetter, Job, Worker


def send(mail: Mail, job: Job) -> None:
    if "@" not in mail.to:
        raise DeadLetter("no such address")
    print(f"mail to {mail.to}: {mail.text}", flush=True)


def send_to_all(digest: Digest, job: Job) -> None:
    for address in digest.subscribers:
        job.enqueue(send_mail, Mail(digest.tenant, address, "This week's news"))


def deliver(event: Event, job: Job) -> None:
    print(f"webhook to {event.endpoint}: {event.id}", flush=True)


def reindex(edit: Edit, job: Job) -> None:
    print(f"indexed {edit.page}", flush=True)


def write_report(request: Report, job: Job) -> None:
    job.enqueue(send_mail, Mail("staff", request["to"], "The nightly report"))


def write_export(request: Export, job: Job) -> str:
    for page in range(job.last_checkpoint() or 0, request.pages):
        job.raise_if_cancelled()
        time.sleep(0.05)  # Writes one page.
        job.progress({"page": page + 1, "of": request.pages})
        job.checkpoint(page + 1)
    return f"exports/{job.transaction_id}.csv"


def read_text(document: Document) -> str:
    """Stands for a parser."""
    if not document.name.endswith(".pdf"):
        raise DeadLetter("not a PDF file")
    return f"The text of {document.name}"


def parse_document(document: Document, job: Job) -> None:
    job.put("documents", f"{document.tenant}/{document.name}", {"text": read_text(document)}, ttl=None)


def mark_failed(document: Document, job: Job) -> None:
    assert job.failure
    job.put("documents", f"{document.tenant}/{document.name}", {"error": job.failure.error}, ttl=None)


def summarize(request: Import, job: Job) -> None:
    assert job.batch
    text = f"{request.archive}: {job.batch.reason}, {job.batch.completed} imported, {job.batch.failed} failed"
    job.enqueue(send_mail, Mail(request.tenant, request.notify, text))


def render_preview(document: Document, job: Job) -> str:
    return read_text(document)[:200]


def worker() -> Worker:
    handlers = [send_mail.handle(send), send_digest.handle(send_to_all), export.handle(write_export)]
    handlers += [webhook.handle(deliver), index.handle(reindex), report.handle(write_report)]
    return Client.from_env().worker_for(handlers, concurrency=8, stop_timeout=5)


def importer() -> Worker:
    """It has its own processes, because a parser can crash."""
    handlers = [parse.handle(parse_document), parse_failed.handle(mark_failed)]
    handlers += [import_done.handle(summarize), preview.handle(render_preview)]
    return Client.from_env().worker_for(handlers, concurrency=8, lease=5, stop_timeout=5)
