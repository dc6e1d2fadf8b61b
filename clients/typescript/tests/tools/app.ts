// Pushes and handles one job. It is bundled by esbuild, and compiled by tsc.

import { Client, type Job } from "queen-client";
import { makeJob } from "queen-client/testing";

const double = (job: Job<number>) => job.data * 2;

async function main(): Promise<void> {
  globalThis.fetch = () => Promise.reject(new Error("the library has no connections of its own"));
  const [client, queue] = [new Client(process.env.QUEEN_URL!), crypto.randomUUID()];
  const pushed = await client.push(queue, double(makeJob(10)));
  void client.worker(queue, "g", double, { resultTtlSeconds: 60 }).run();
  console.log(`result: ${await client.result<number>(pushed, "g")}`);
  await client.close();
}

void main();
