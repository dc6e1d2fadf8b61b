// The application of docs/from-bullmq.md.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { Client } from "queen-client";
import { startBroker } from "queen-client/testing";
import { start } from "./host.mjs";
import { limits } from "./support.mjs";

describe("the guide for BullMQ", limits, () => {
  it("has a producer and a worker that run, and a second run sends nothing again", async (t) => {
    const broker = await startBroker();
    t.after(broker.stop);
    const run = (name) => start(t, `../../examples/mail-${name}`, {}, { env: { QUEEN_URL: broker.url } });
    const expected = ["sent to ada@example.com on attempt 2", "JobFailedError: invalid address"];
    const worker = run("worker");
    for (const round of ["first", "second"]) {
      const { code, lines, stderr } = await run("producer").ended;
      assert.deepEqual([code, lines, stderr], [0, expected, ""], round);
    }
    worker.child.kill("SIGTERM");
    const { code, stderr } = await worker.ended;
    assert.deepEqual([code, stderr.match(/the mail server is busy/g).length], [0, 1]);
    assert.equal((await new Client(broker.url).deadLetters.list("mail")).length, 1);
  });
});
