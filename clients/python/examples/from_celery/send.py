"""The producer of docs/from-celery.md."""

from decimal import Decimal

from tasks import Email, Order, client, make_invoice, send_email

from queen_client import JobFailed

for queue in ("invoices", "emails"):
    client.configure(queue, {"preset": "jobs", "retentionEnabled": True, "completedRetentionSeconds": 86400})

print("gross:", client.enqueue(make_invoice, Order("ada", Decimal("10.00"))).result(timeout=30))

try:
    client.enqueue(make_invoice, Order("bob", Decimal(0))).result()
except JobFailed as error:
    print("failed:", error)

client.enqueue(send_email, Email("ada", "Please pay"), delay=1)
client.schedule(send_email, Email("staff", "Daily report"), name="report", cron="0 6 * * *")
