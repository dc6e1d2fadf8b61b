// Pushes and handles one job under Jest.

/* global expect, test */

const { Client } = require("queen-client");
const { startBroker } = require("queen-client/testing");

test("a job is retried, and has a result", async () => {
  const [broker, logs] = [await startBroker(), []];
  const client = new Client(broker.url, { logger: { warn: (line) => logs.push(line) } });
  try {
    await client.configure("q", { preset: "recommended" });
    // This error comes from outside Jest's realm.
    const handle = (job) => (job.attempt === 1 ? require("node:fs").readFileSync("missing") : job.data * 2);
    client.worker("q", "g", handle, { from: new Date(0), resultTtlSeconds: 60 }).run();
    expect(await client.result(await client.push("q", 20), "g")).toBe(40);
    expect(logs).toEqual([expect.stringMatching(/failed: ENOENT.*\n +at /)]);
  } finally {
    await client.close();
    await broker.stop();
  }
}, 120_000);
