// How late jobs start while a cluster fails, for `cargo xtask bench isolation`. Its argument and
// its output are JSON objects. Jobs arrive at a fixed rate until its input ends.
import { setTimeout as sleep } from "node:timers/promises";
import { Client, defineJob, UnavailableError } from "queen-client";
import { report } from "./waits.mjs";

const RATE = 200;
const CUSTOMERS = 200;
// Longer than a lease, so that a job whose pop was not given back is seen with its second attempt.
const DRAIN_MS = 40_000;

const { urls, options, deadlineMs } = JSON.parse(process.argv[2]);
const limits = deadlineMs ? { timeoutMs: deadlineMs } : {};
const [producer, consumer] = [new Client(urls, limits), new Client(urls, limits)];
await producer.configure("jobs", options);
const kind = defineJob({ name: "job", queue: "jobs", group: "g", partition: (n) => `customer-${n % CUSTOMERS}` });

const pushedAt = [];
const waits = new Map();
let lostAttempts = 0;
async function handler({ data: n, attempt }) {
  if (attempt > 1 || waits.has(n)) lostAttempts++;
  if (!waits.has(n)) waits.set(n, performance.now() - pushedAt[n]);
  await sleep(30);
}
consumer.workerFor([kind.handle(handler)], { concurrency: 64 }).run();

// From the start of the first call that failed to the end of the last one.
let firstFailedAt = Infinity;
let outage = 0;
async function pushUntilStored(n) {
  for (;;) {
    const calledAt = performance.now();
    try {
      return await producer.enqueue(kind, n, { id: `job-${n}` });
    } catch (error) {
      if (!(error instanceof UnavailableError)) throw error;
      firstFailedAt = Math.min(firstFailedAt, calledAt);
      outage = performance.now() - firstFailedAt;
    }
  }
}

let isOver = false;
process.stdin.on("end", () => (isOver = true)).resume();
console.log("ready");
const start = performance.now();
for (let n = 0; !isOver; n++) {
  pushedAt.push(start + (n * 1000) / RATE);
  if (pushedAt[n] > performance.now()) await sleep(pushedAt[n] - performance.now());
  if (deadlineMs) pushUntilStored(n);
  else producer.enqueue(kind, n);
}
const end = performance.now();
while (waits.size < pushedAt.length && performance.now() - end < DRAIN_MS) await sleep(100);
report(pushedAt.entries(), waits, { lostAttempts, ...(deadlineMs && { outage }) });
