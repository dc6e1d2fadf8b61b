"""What the service's web processes and its staff do. Run it once at each deploy, to set up the queues."""

from collections.abc import Iterable

from jobs import (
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
    preview,
    report,
    send_mail,
    webhook,
)

from queen_client import Client, JobState


def set_up(client: Client) -> str:
    """Returns the key of the report's timer, with which the staff can run it now."""
    # Both kinds of mail share their queue, and so each customer's limit.
    client.configure("mail", {"preset": "jobs"})
    client.configure_keys("mail", rate_per_second=500)
    # So do imports and previews.
    client.configure("documents", {"preset": "jobs"})
    client.configure_keys("documents", rate_per_second=1000)
    request = Report(to="staff@example.com")
    return client.schedule(report, request, name="nightly", cron="0 3 * * *", timezone="Europe/Rome")


def sign_up(client: Client, tenant: str, address: str) -> None:
    client.enqueue(send_mail, Mail(tenant, address, "Welcome"))
    client.enqueue(send_mail, Mail(tenant, address, "How is it going?"), delay=86400, id=f"follow-up-{address}")


def edit_page(client: Client, tenant: str, page: str, revision: int) -> None:
    writes = client.transaction()
    writes.enqueue(webhook, Event(tenant, "crm", f"{page}-{revision}"))
    writes.enqueue(index, Edit(tenant, page))
    client.commit(writes)


def start_export(client: Client, tenant: str, pages: int) -> str:
    return client.enqueue(export, Export(tenant, pages)).id


def export_state(client: Client, tenant: str, export_id: str) -> JobState:
    return client.job(export, export_id, key=tenant).state()


def download(client: Client, tenant: str, export_id: str) -> str:
    return client.job(export, export_id, key=tenant).result(timeout=30)


def cancel_export(client: Client, tenant: str, export_id: str) -> None:
    client.job(export, export_id, key=tenant).cancel()


def start_import(client: Client, tenant: str, archive: str, documents: Iterable[str], notify: str) -> None:
    """After a crash, call it again: the batch stores each document once."""
    with client.batch(import_done, Import(tenant, archive, notify), id=archive) as batch:
        for name in documents:
            batch.enqueue(parse, Document(tenant, name), id=name)


def import_progress(client: Client, tenant: str, archive: str) -> str:
    counts = client.batch_of(import_done, archive, key=tenant).counts()
    return f"{counts.total - counts.pending} of {counts.total}, {counts.failed} failed"


def cancel_import(client: Client, tenant: str, archive: str) -> None:
    client.batch_of(import_done, archive, key=tenant).cancel()


def show_preview(client: Client, tenant: str, name: str) -> str:
    return client.enqueue(preview, Document(tenant, name)).result(timeout=30)


def repair_mail(client: Client) -> None:
    """An old producer has sent the field `too` in place of `to`."""
    for letter in client.dead_letters.iterate("mail", error="payload.to is missing"):
        old = letter.data
        client.dead_letters.replay(letter.id, payload=Mail(old["tenant"], old["too"], old["text"]))


if __name__ == "__main__":
    with Client.from_env() as connected:
        print(set_up(connected))
