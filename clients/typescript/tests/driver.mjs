// The driver of the scenarios. Its protocol is in docs/internals/client-libraries.md.

import { readFile } from "node:fs/promises";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, DeadLetter, ForbiddenError, InvalidError, Retry, UnauthorizedError, UnavailableError } from "queen-client";

const { urls, queue, tokenFile, concurrency, prefetch, leaseSeconds, batching } = JSON.parse(process.argv[2]);
const client = new Client(urls, {
  token: tokenFile ? () => readFile(tokenFile, "utf8") : undefined,
  batchSize: batching === false ? 1 : undefined,
});

function emit(event, fields) {
  process.stdout.write(`${JSON.stringify({ event, ...fields, at: Date.now() })}\n`);
}

function typeOf(error) {
  console.error(error);
  const types = { unauthorized: UnauthorizedError, forbidden: ForbiddenError, invalid: InvalidError, unavailable: UnavailableError };
  return Object.keys(types).find((name) => error instanceof types[name]) ?? "other";
}

async function handle(job) {
  const { data, partition, attempt, signal } = job;
  const { n } = data;
  emit("start", { n, partition, attempt });
  try {
    if (attempt === 1 && data.sleepMs) await sleep(data.sleepMs, undefined, { signal });
    if (attempt === 1 && data.do === "fail") throw new Error("told to fail");
    if (attempt === 1 && data.do === "retry") throw new Retry(200);
    if (data.do === "dead") throw new DeadLetter("told to give up");
    if (data.do === "commit") {
      job.push(`${queue}-out`, { n }, { partition });
      job.incr("scenarios", `${queue}-commits`, 1, { forever: true });
    }
  } finally {
    emit("end", { n, partition, cancelled: signal.aborted });
  }
}

const commands = {
  push: ({ queue: target, partition, data }) =>
    client.push(target ?? queue, data, { partition: partition ?? undefined }).then(
      ({ offset }) => emit("pushed", { n: data.n, offset }),
      (error) => emit("pushFailed", { n: data.n, type: typeOf(error) }),
    ),
  incr: ({ key, n }) =>
    client.kv.incr("scenarios", key, 1, { forever: true }).then(
      () => emit("incremented", { n }),
      (error) => emit("incrFailed", { n, type: typeOf(error) }),
    ),
  async bench({ callers, seconds }) {
    const [payload, latencies, start] = ["x".repeat(254), [], performance.now()];
    const call = async (_, caller) => {
      for (let sent = performance.now(); sent < start + seconds * 1000; sent = performance.now()) {
        await client.push(queue, payload, { partition: `caller-${caller}` });
        latencies.push(performance.now() - sent);
      }
    };
    await Promise.all(Array.from({ length: callers }, call));
    const elapsed = (performance.now() - start) / 1000;
    latencies.sort((a, b) => a - b);
    emit("bench", { calls: latencies.length, seconds: elapsed, p50Ms: latencies[latencies.length >> 1] });
  },
};

if (concurrency > 0) {
  const options = { concurrency, prefetch: prefetch ?? undefined, leaseSeconds: leaseSeconds ?? undefined };
  client.worker(queue, "workers", handle, options).run().catch((error) => {
    emit("workerError", { type: typeOf(error) });
    process.stdout.write("", () => process.exit(1));
  });
}
const started = [];
for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line);
  started.push(commands[command.op](command));
}
await Promise.all(started);
await client.close();
