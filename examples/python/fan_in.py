"""Resizes the photos of an album in parallel, and publishes it when all are done. See docs/fan-in.md."""

from threading import Thread

from queen_client import Client, Job

PHOTOS, RESIZED, ALBUMS = "example-photos", "example-resized", "example-albums"
client = Client.from_env()


def start(album: str, photos: list[str]) -> None:
    writes = client.transaction()
    writes.put("example", album, photos, ttl=None, expect=0)
    for photo in photos:
        writes.push(PHOTOS, {"album": album, "photo": photo}, spread=True)
    client.commit(writes)


def resize(job: Job) -> None:
    make_thumbnail(job)
    job.push(RESIZED, job.data["photo"], partition=job.data["album"])


def collect(job: Job) -> None:
    album = job.partition
    pending = client.kv.get("example", album)
    if pending is None or job.data not in pending.value:
        return  # Already counted, or the album was abandoned.
    if rest := [photo for photo in pending.value if photo != job.data]:
        job.put("example", album, rest, ttl=None, expect=pending.version)
    else:
        job.put("example", album, [], ttl=86400, expect=pending.version)
        job.push(ALBUMS, album, partition=album)


def make_thumbnail(job: Job) -> None:
    """Stands in for the real work. One photo fails at its first attempt."""
    if job.data["photo"] == "b.jpg":
        print(f"b.jpg: attempt {job.attempt}")
        if job.attempt == 1:
            raise OSError("simulated failure")


def main() -> None:
    def publish(job: Job) -> None:
        print(f"published {job.data}")
        publisher.stop()

    for queue in (PHOTOS, RESIZED, ALBUMS):
        client.request("DELETE", f"/api/v1/resources/queues/{queue}")
        client.configure(queue, {"preset": "jobs"})
    client.kv.delete("example", "album-7")

    start("album-7", ["a.jpg", "b.jpg", "c.jpg"])
    Thread(target=client.worker(PHOTOS, "resizers", resize, concurrency=8).run).start()
    Thread(target=client.worker(RESIZED, "collectors", collect, concurrency=8).run).start()
    publisher = client.worker(ALBUMS, "publishers", publish)
    publisher.run()


if __name__ == "__main__":
    with client:
        main()
