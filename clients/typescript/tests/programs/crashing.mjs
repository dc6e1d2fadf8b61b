// Works on eight partitions at once. The job 3 kills the process while the others that have started are running.

import { writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "queen-client";

const { url, queue } = JSON.parse(process.argv[2]);
let [running, open] = [0, undefined];
const allStarted = new Promise((resolve) => (open = resolve));

async function handle(job) {
  writeSync(1, `${job.data} starts beside ${running++}\n`);
  if (running === 8) open();
  if (job.attempt === 1) await allStarted;
  await sleep(job.data === 3 ? 50 : 200);
  if (job.data === 3) process.kill(process.pid, "SIGKILL");
  job.push(`${queue}-done`, job.data);
  running -= 1;
}

await new Client(url).worker(queue, "g", handle, { concurrency: 8, leaseSeconds: 2 }).run();
