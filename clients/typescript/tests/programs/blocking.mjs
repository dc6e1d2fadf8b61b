// Runs `jobs` handlers that block the event loop, libuv's thread pool or both. Prints each delivery.

import { execFileSync } from "node:child_process";
import { closeSync, openSync } from "node:fs";
import { open } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "queen-client";

const { url, queue, jobs, leaseSeconds, ms, blocksLoop, fifo, tls } = JSON.parse(process.argv[2]);
const client = new Client(url, tls ? { tls } : {});
if (fifo) execFileSync("mkfifo", [fifo]);
let [started, opening] = [0, []];

async function handle(job) {
  console.log(`${job.data}#${job.attempt}`);
  started += 1;
  // Each call occupies a thread of the pool until the FIFO has a writer.
  if (fifo && started === 1) opening = Array.from({ length: 8 }, () => open(fifo, "r"));
  if (blocksLoop) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
  else await sleep(ms, undefined, { signal: job.signal });
  if (started >= jobs) worker.stop();
}

const worker = client.worker(queue, "g", handle, { concurrency: jobs + 1, leaseSeconds });
await worker.run();
if (fifo) {
  const writer = openSync(fifo, "r+");
  for (const file of await Promise.all(opening)) await file.close();
  closeSync(writer);
}
await client.close();
