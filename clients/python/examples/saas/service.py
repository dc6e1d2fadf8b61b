"""What the service's web processes and its staff do. Run it once at each deploy, to set up the queues."""

from jobs import Edit, Event, Export, Mail, Report, export, index, report, send_mail, webhook

from queen_client import Client, JobState


def set_up(client: Client) -> str:
    """Returns the key of the report's timer, with which the staff can run it now."""
    # Both kinds of mail share their queue, and so each customer's limit.
    client.configure("mail", {"preset": "jobs"})
    client.configure_keys("mail", rate_per_second=500)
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


def repair_mail(client: Client) -> None:
    """An old producer has sent the field `too` in place of `to`."""
    for letter in client.dead_letters.iterate("mail", error="payload.to is missing"):
        old = letter.data
        client.dead_letters.replay(letter.id, payload=Mail(old["tenant"], old["too"], old["text"]))


if __name__ == "__main__":
    with Client.from_env() as connected:
        print(set_up(connected))
