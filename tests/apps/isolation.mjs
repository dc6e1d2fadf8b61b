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
// The worker starts together with the arrivals.
const behind = (ahead, job, count = 100) => ({ slots: 16, rate: 100, count, leadMs: 0, drainMs: 30_000, backlog: repeat(ahead, () => job) });
const { slots, rate, count = rate * seconds, leadMs = 1000, drainMs = 5000, isOrdered, backlog = [], arrival = () => healthy } = {
  failing: { slots: 64, rate: 100, arrival: (n) => (n % 100 ? healthy : failing) },
  // These drain for longer than their goals, so that a job that never starts misses the goal.
  poisoned: { ...behind(1000, failing), arrival: (n) => (n % 10 ? failing : healthy) },
  buried: { ...behind(10_000, failing), arrival: (n) => (n % 10 ? failing : healthy) },
  kinds: behind(1000, { ...failing, kind: "webhook", ms: 3000 }, 10),
  expired: behind(20_000, { customer: "acme", kind: "expiring" }, 1),
  long: { slots: 64, rate: 50, arrival: (n) => (n % 20 ? healthy : { customer: "acme", ms: 10_000 }) },
  flood: { slots: 16, rate: 20, backlog: repeat(5000, () => ({ customer: "bulk", ms: 100 })) },
  slow: { slots: 16, rate: 20, backlog: repeat(500, (n) => ({ customer: "slow", ms: 2000 + ((n * 617) % 2000) })) },
  dead: { slots: 16, rate: 2, isOrdered: true, backlog: repeat(640, (n) => ({ customer: `dead-${n % 32}`, ms: 4000 + ((n * 617) % 2000) })) },
}[load];

const pushedAt = new Map();
const waits = new Map();
async function handler({ data }) {
  if (data.isHealthy && !waits.has(data.n)) waits.set(data.n, performance.now() - pushedAt.get(data.n));
  if (data.ms) await sleep(data.ms);
  if (data.fails) throw new Error("refused");
}

const libraries = {
  async queen() {
    const { Client, defineJob } = await import("queen-client");
    const client = new Client(servers.map(({ host, port }) => `http://${host}:${port}`));
    await client.configure("jobs", options);
    if (share) await client.configureKeys("jobs", { separator: "/", share });
    const common = { queue: "jobs", group: "g", key: (job) => job.customer, ...(isOrdered && { partition: () => "main" }) };
    const [job, webhook] = ["job", "webhook"].map((name) => defineJob({ name, ...common }));
    // These are in the same line as the healthy jobs.
    const kinds = { job, webhook, expiring: defineJob({ name: "job", expiryMs: 100, ...common }) };
    return {
      push: (data) => client.enqueue(kinds[data.kind ?? "job"], data),
      work: () => client.workerFor([job, webhook].map((kind) => kind.handle(handler)), { concurrency: slots }).run(),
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
// Jobs that expire have done so by then.
await sleep(200);
work();
await sleep(leadMs);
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
