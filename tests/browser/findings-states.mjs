// The states that findings.test.mjs puts a broker in, and the producers and workers that keep it there.

import { setTimeout as sleep } from "node:timers/promises";

export const QUEUE = "orders";
export const GROUP = "billing";

const COMPLETED = { status: "completed" };
const FAILED = { status: "failed", error: "card declined" };

/** The application of one tenant. `repeat` runs a step again and again until the test ends. */
export class Application {
  constructor(url, tenant, repeat) {
    this.url = url;
    this.tenant = tenant;
    this.repeat = repeat;
    this.headers = tenant ? { "x-queen-tenant": tenant } : {};
  }

  /** Calls the API, again while there is no leader. A status outside `expected` is an error. */
  async call(method, path, body, expected = [200, 201, 204]) {
    const headers = { ...this.headers, "content-type": "application/json", "x-queen-consumer": "worker-1" };
    for (let tries = 1; ; tries += 1) {
      const response = await fetch(`${this.url}/api/v1/${path}`, { method, headers, body: JSON.stringify(body) });
      const text = await response.text();
      if (expected.includes(response.status)) return text ? JSON.parse(text) : undefined;
      if (response.status !== 503 || tries === 300) throw new Error(`${method} ${path}: ${response.status} ${text}`);
      await sleep(100);
    }
  }

  findings() {
    return this.call("GET", "resources/findings");
  }

  configure(options) {
    return this.call("POST", "configure", { queue: QUEUE, options });
  }

  limit(limits) {
    return this.call("PUT", `limits/${QUEUE}`, limits);
  }

  /** Pushes one job to each of the partitions. */
  push(partitions, { queue = QUEUE, expected } = {}) {
    const items = partitions.map((partition) => ({ queue, partition, payload: { partition } }));
    return this.call("POST", "push", { items }, expected);
  }

  /** Pushes those jobs at an interval. */
  produce(intervalMs, partitions, options) {
    this.repeat(async () => {
      await this.push(partitions, options);
      await sleep(intervalMs);
    });
  }

  /** Leases one job, if there is one within two seconds. */
  async pop(queue = QUEUE) {
    const query = `consumerGroup=${GROUP}&subscriptionMode=all&batch=1&leaseSeconds=3600&wait=true&timeout=2000`;
    return (await this.call("GET", `pop/queue/${queue}?${query}`))?.messages[0];
  }

  /** Runs one job, and acknowledges it with the handler's result. */
  async runJob(handler = () => COMPLETED, queue = QUEUE) {
    const job = await this.pop(queue);
    if (!job) return;
    const { transactionId, partitionId, leaseId } = job;
    const result = await handler(job.data.partition);
    await this.call("POST", "ack", { consumerGroup: GROUP, transactionId, partitionId, leaseId, ...result });
  }

  startWorker(handler) {
    this.repeat(() => this.runJob(handler));
  }
}

const CUSTOMERS = ["globex", "hooli", "initech", "stark", "wayne"].map((key) => `${key}/1`);
const KEYS = { perKey: { separator: "/" } };

/** Returns a handler that fails one attempt in 50. */
function withRetries() {
  let attempts = 0;
  return () => (++attempts % 50 === 0 ? FAILED : COMPLETED);
}

/** States of a cluster that raise nothing. */
export const QUIET = [
  {
    name: "healthy with 2% of retries",
    async begin(app) {
      await app.configure({ retryDelay: 100 });
      await app.limit(KEYS);
      app.produce(500, CUSTOMERS);
      app.startWorker(withRetries());
    },
  },
  {
    name: "idle",
    async begin(app) {
      // One queue has a waiting worker, and the workers of the other have scaled to zero.
      await app.push(["acme"], { queue: "reports" });
      await app.runJob(undefined, "reports");
      await app.push(["acme"]);
      app.startWorker();
    },
  },
];

/** States of a single node: the first finding, the exit code of `queen status`, and all alerts that follow. */
export const STATES = [
  {
    name: "no worker",
    finding: { code: "no_worker", severity: "warning", queue: QUEUE, consumerGroup: GROUP },
    exitCode: 0,
    alerts: ["QueenConsumerStopped"],
    async begin(app) {
      await app.push(["acme"]);
      await app.runJob();
      await app.push(["acme", "globex"]);
    },
  },
  {
    name: "a hung worker",
    finding: { code: "long_job", queue: QUEUE, consumerGroup: GROUP, partition: "acme" },
    exitCode: 0,
    alerts: ["QueenConsumerStopped"],
    async begin(app) {
      await app.push(["acme", "acme"]);
      await app.runJob();
      await app.pop();
      await app.push(["globex"]);
    },
  },
  {
    name: "too few workers",
    finding: { code: "too_few_workers", queue: QUEUE, consumerGroup: GROUP },
    exitCode: 0,
    alerts: ["QueenConsumerStopped"],
    async begin(app) {
      await app.push(Array.from({ length: 1000 }, (_, n) => `customer-${n}`));
      app.startWorker(() => sleep(2000, COMPLETED));
    },
  },
  {
    name: "one dead customer",
    finding: { code: "failing_key", severity: "warning", queue: QUEUE, consumerGroup: GROUP, key: "acme" },
    exitCode: 3,
    alerts: ["QueenJobsFailing", "QueenDeadLetters"],
    async begin(app) {
      const others = withRetries();
      await app.configure({ retryLimit: 3, retryDelay: 100 });
      await app.limit(KEYS);
      app.produce(2000, ["acme/1", ...CUSTOMERS]);
      app.startWorker((partition) => (partition === "acme/1" ? FAILED : others()));
    },
  },
  {
    name: "a held partition",
    finding: { code: "held_partition", severity: "warning", queue: QUEUE, consumerGroup: GROUP, partition: "acme" },
    isOnlyFinding: true,
    exitCode: 3,
    alerts: ["QueenPartitionHeld", "QueenConsumerStopped"],
    async begin(app) {
      await app.configure({ retryLimit: 4, onRetriesExhausted: "hold" });
      await app.push(["acme", "acme", "globex"]);
      app.startWorker((partition) => (partition === "acme" ? FAILED : COMPLETED));
    },
  },
  {
    name: "a cap",
    finding: { code: "cap", severity: "warning", queue: QUEUE },
    exitCode: 3,
    alerts: ["QueenPushesRefused"],
    async begin(app) {
      await app.configure({});
      await app.limit({ maxBacklog: 3 });
      app.produce(500, ["acme"], { expected: [201, 429] });
      app.startWorker(() => sleep(1000, COMPLETED));
    },
  },
  {
    name: "a worker that never started",
    finding: { code: "no_group", severity: "info", queue: QUEUE, command: null },
    isOnlyFinding: true,
    exitCode: 0,
    alerts: ["QueenQueueUnread"],
    begin: (app) => app.push(["acme", "globex"]),
  },
  {
    name: "a queue that is read by fetches",
    exitCode: 0,
    alerts: [],
    async begin(app) {
      await app.push(["acme"]);
      await app.call("POST", "fetch", { entries: [{ queue: QUEUE, partition: "acme", offset: 0 }] });
    },
  },
  {
    name: "a retry in an hour, without an error",
    exitCode: 0,
    alerts: [],
    async begin(app) {
      await app.push(["acme"]);
      app.startWorker(() => ({ status: "retry", delayMs: 3_600_000 }));
    },
  },
];

/** A full disk affects every tenant, so this state has a node of its own. */
export const FULL_DISK = {
  name: "a full disk",
  finding: { code: "disk_full", severity: "critical" },
  exitCode: 3,
  alerts: ["QueenDiskFull"],
  begin: (app) => app.produce(2000, ["acme"], { expected: [201, 507] }),
};
