"""The producer of docs/from-celery.md."""

from decimal import Decimal

from tasks import client

from queen_client import JobFailed

retention = {"retentionEnabled": True, "completedRetentionSeconds": 86400}
for queue in ("invoices", "emails"):
    client.configure(queue, {"preset": "jobs", **retention})

pushed = client.push("invoices", {"customer": "ada", "net": Decimal("10.00")}, spread=True)
print("gross:", client.result(pushed, "shop", timeout=30))

try:
    client.result(client.push("invoices", {"customer": "bob", "net": 0}, spread=True), "shop")
except JobFailed as error:
    print("failed:", error)

client.push_later("emails", {"to": "ada", "text": "Please pay"}, delay=1, debounce="reminder-ada", spread=True)
client.timers.schedule("emails", "report", {"to": "staff", "text": "Daily report"}, cron="0 6 * * *")
