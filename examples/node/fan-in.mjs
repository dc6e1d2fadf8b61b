// Resizes the photos of an album in parallel, and publishes it when all are done. See docs/fan-in.md.

import { Client } from "queen-client";

const client = Client.fromEnv();
const PHOTOS = "example-photos";
const RESIZED = "example-resized";
const ALBUMS = "example-albums";

/**
 * @param {string} album
 * @param {string[]} photos
 */
async function start(album, photos) {
  const writes = client.transaction();
  writes.put("example", album, photos, { forever: true, expect: 0 });
  for (const photo of photos) writes.push(PHOTOS, { album, photo }, { spread: true });
  await client.commit(writes);
}

/** @param {import("queen-client").Job<{ album: string, photo: string }>} job */
function resize(job) {
  // Stands in for the real work. One photo fails at its first attempt.
  if (job.data.photo === "b.jpg") {
    console.log(`b.jpg: attempt ${job.attempt}`);
    if (job.attempt === 1) throw new Error("simulated failure");
  }
  job.push(RESIZED, job.data.photo, { partition: job.data.album });
}

/** @param {import("queen-client").Job<string>} job */
async function collect(job) {
  const album = job.partition;
  /** @type {import("queen-client").KeyValue<string[]> | undefined} */
  const pending = await client.kv.get("example", album);
  if (!pending?.value.includes(job.data)) return; // Already counted, or the album was abandoned.
  const rest = pending.value.filter((photo) => photo !== job.data);
  if (rest.length > 0) {
    job.put("example", album, rest, { forever: true, expect: pending.version });
  } else {
    job.put("example", album, [], { ttlSeconds: 86400, expect: pending.version });
    job.push(ALBUMS, album, { partition: album });
  }
}

/** @param {import("queen-client").Job<string>} job */
function publish(job) {
  console.log(`published ${job.data}`);
  for (const worker of workers) worker.stop();
}

for (const queue of [PHOTOS, RESIZED, ALBUMS]) {
  await client.request("DELETE", `/api/v1/resources/queues/${queue}`);
  await client.configure(queue, { preset: "jobs" });
}
await client.kv.delete("example", "album-7");

await start("album-7", ["a.jpg", "b.jpg", "c.jpg"]);
const workers = [
  client.worker(PHOTOS, "resizers", resize, { concurrency: 8 }),
  client.worker(RESIZED, "collectors", collect, { concurrency: 8 }),
  client.worker(ALBUMS, "publishers", publish),
];
await Promise.all(workers.map((worker) => worker.run()));
await client.close();
