"""Uses compare-and-set, a lock and a timer. See docs/kv-locks-timers.md."""

from queen_client import Client, Conflict, Job

REMINDERS = "example-reminders"


def remind(job: Job) -> None:
    print(f"reminder for order {job.data['order']}")
    worker.stop()


with Client.from_env() as client:
    client.request("DELETE", f"/api/v1/resources/queues/{REMINDERS}")
    client.configure(REMINDERS, {"preset": "recommended"})

    version = client.kv.put("example", "cart", {"items": 1}, ttl=3600)
    client.kv.put("example", "cart", {"items": 2}, ttl=3600, expect=version)
    try:
        client.kv.put("example", "cart", {"items": 3}, ttl=3600, expect=version)
    except Conflict:
        print("the cart has changed")

    if lock := client.locks.acquire("example-report", ttl=30, wait=5, renew=True):
        with lock:
            writes = client.transaction()
            writes.guard(lock)
            writes.put("example", "report", "done", ttl=3600)
            client.commit(writes)
        print("guarded write: committed")

    client.timers.schedule(REMINDERS, "order-17", {"order": 17}, delay=0.2)
    client.timers.schedule(REMINDERS, "order-18", {"order": 18}, delay=3600)
    client.timers.cancel(REMINDERS, "order-18")

    worker = client.worker(REMINDERS, "mailer", remind)
    worker.run()
