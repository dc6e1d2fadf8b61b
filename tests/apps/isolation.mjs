// How long healthy jobs wait beside other jobs' trouble, for `cargo xtask bench isolation`.
// Its argument and its output are JSON objects. Jobs arrive at a fixed rate. One that has not
// started `drainMs` after the last push counts with its wait so far.
import { setTimeout as sleep } from "node:timers/promises";
import { report } from "./waits.mjs";

const { library, servers, load, seconds, options, share } = JSON.parse(process.argv[2]);
const connection = { ...servers[0], maxRetriesPerRequest: null };
const healthy = { customer: "acme", ms: 30, isHealthy: true };
const failing = { customer: "acme", fails: true };
const repeat = (count, make) => Array.from({ length: count }, (_, n) => make(n));
const { slots, rate, count = rate * seconds, drainMs = 5000, isOrdered, backlog = [], arrival = () => healthy } = {
  failing: { slots: 64, rate: 100, arrival: (n) => (n % 100 ? healthy : failing) },
  // It drains for longer than its goal, so that a job that never starts misses the goal.
  poisoned: { slots: 16, rate: 100, count: 100, drainMs: 65_000, backlog: repeat(1000, () => failing) },
  long: { slots: 64, rate: 50, arrival: (n) => (n % 20 ? healthy : { customer: "acme", ms: 10_000 }) },
  flood: { slots: 16, rate: 20, backlog: repeat(5000, () => ({ customer: "bulk", ms: 100 })) },
  slow: { slots: 16, rate: 20, backlog: repeat(500, (n) => ({ customer: "slow", ms: 2000 + ((n * 617) % 2000) })) },
  dead: { slots: 16, rate: 2, isOrdered: true, backlog: repeat(640, (n) => ({ customer: `dead-${n % 32}`, ms: 4000 + ((n * 617) % 2000) })) },
}[load];

const pushedAt = new Map();
const waits = new Map();
async function handler({ data }) {
  if (data.isHealthy && !waits.has(data.n)) waits.set(data.n, performance.now() - pushedAt.get(data.n));
  if (data.fails) throw new Error("refused");
  await sleep(data.ms);
}

const libraries = {
  async queen() {
    const { Client, defineJob } = await import("queen-client");
    const client = new Client(servers.map(({ host, port }) => `http://${host}:${port}`));
    await client.configure("jobs", options);
    if (share) await client.configureKeys("jobs", { separator: "/", share });
    const kind = defineJob({ name: "job", queue: "jobs", group: "g", key: (job) => job.customer, ...(isOrdered && { partition: () => "main" }) });
    return {
      push: (job) => client.enqueue(kind, job),
      work: () => client.workerFor([kind.handle(handler)], { concurrency: slots }).run(),
    };
  },
  async bullmq() {
    const { Queue, Worker } = await import("bullmq");
    const queue = new Queue("jobs", { connection });
    return {
      push: (job) => queue.add("job", job, { attempts: 11, backoff: { type: "exponential", delay: 1000 } }),
      work: () => new Worker("jobs", handler, { connection, concurrency: slots }),
    };
  },
  async groupmq() {
    const { Queue, Worker } = await import("groupmq");
    const { default: Redis } = await import("ioredis");
    const queue = new Queue({ redis: new Redis(connection), namespace: "jobs" });
    return {
      push: (job) => queue.add({ groupId: job.customer, data: job }),
      work: () => new Worker({ queue, handler, concurrency: slots }).run(),
    };
  },
};

const { push, work } = await libraries[library]();
await Promise.all(backlog.map(push));
work();
await sleep(1000);
const start = performance.now();
for (let n = 0; n < count; n++) {
  await sleep(Math.max(0, start + (n * 1000) / rate - performance.now()));
  const job = { ...arrival(n), n };
  if (job.isHealthy) pushedAt.set(n, performance.now());
  push(job);
}
const end = performance.now() + drainMs;
while (waits.size < pushedAt.size && performance.now() < end) await sleep(100);
report(pushedAt, waits);
