// The library inside a process that ends, crashes or receives a signal.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { describe, it } from "node:test";
import { direct, fill, listen, start, work } from "./host.mjs";
import { limits, payloads, range, until } from "./support.mjs";

const AS_INIT = ["unshare", "--user", "--map-root-user", "--pid", "--kill-child"];

describe("pushes that nobody awaits", limits, () => {
  it("are stored before the script ends", async (t) => {
    const { queue } = direct(t);
    const { code, stderr } = await start(t, "unawaited", { queue }).ended;
    assert.deepEqual([code, stderr], [0, ""]);
    assert.deepEqual(await payloads(queue), range(100));
  });

  for (const hasMiddleware of [false, true]) {
    it(`fail the script if the broker refuses them${hasMiddleware ? ", also inside middleware" : ""}`, async (t) => {
      const { code, stderr } = await start(t, "unawaited", { queue: direct(t).queue, partition: "x".repeat(5000), hasMiddleware }).ended;
      assert.equal(code, 1);
      assert.match(stderr, /InvalidError.*name_too_long/s);
    });
  }

  it("are reported if the script calls process.exit", async (t) => {
    const { stderr } = await start(t, "unawaited", { queue: direct(t).queue, exits: true }).ended;
    assert.match(stderr, /exits while 100 pushes have no result/);
  });
});

describe("close", limits, () => {
  it("leaves no connection attempt that keeps the process alive", async (t) => {
    const silent = (await listen(t, () => {})).replace("http:", "https:");
    assert.equal((await start(t, "unreachable", { silent, queue: direct(t).queue }).ended).code, 0);
  });
});

describe("serve", limits, () => {
  /** Sends SIGTERM while the first of two prefetched messages is being handled. */
  async function signalled(t, wrapper) {
    const test = direct(t);
    await Promise.all(range(2).map((n) => test.client.push(test.queue, n)));
    const { child, lines, ended } = start(t, "serving", { queue: test.queue }, { wrapper });
    await until(() => lines().length > 0 || child.exitCode !== null);
    assert.match(lines()[0], /starts 0$/);
    const pid = wrapper ? Number.parseInt(readFileSync(`/proc/${child.pid}/task/${child.pid}/children`, "utf8")) : child.pid;
    process.kill(pid, "SIGTERM");
    await until(() => lines().includes("signal"));
    return { ...test, child, ended };
  }

  async function stopsGracefully(t, wrapper) {
    const test = await signalled(t, wrapper);
    test.child.stdin.end();
    const { code, lines, stderr } = await test.ended;
    assert.deepEqual([code, lines.length, stderr], [0, 2, ""]);
    assert.deepEqual(await payloads(`${test.queue}-out`), [0]);
    const [next] = await work(test, 1);
    assert.deepEqual([next.data, next.attempt], [1, 1]);
    return lines[0];
  }

  it("finishes the running job on SIGTERM, stores its pushes, and releases the rest", (t) => stopsGracefully(t));

  const canUnshare = spawnSync(AS_INIT[0], [...AS_INIT.slice(1), "true"]).status === 0;
  it("does so as process 1", { skip: !canUnshare && "unshare cannot create a PID namespace here" }, async (t) => {
    assert.equal(await stopsGracefully(t, AS_INIT), "process 1 starts 0");
  });

  it("exits at a second signal", async (t) => {
    const { child, ended } = await signalled(t);
    child.kill("SIGINT");
    assert.equal((await ended).code, 130);
  });
});

describe("a job that kills its process", limits, () => {
  it("is the only dead letter of eight concurrent jobs", async (t) => {
    const test = direct(t);
    const { client, queue } = test;
    await client.configure(queue, { maxDeliveries: 3 });
    await fill(test, 8);
    const runs = [];
    await until(async () => {
      if (runs.length === 0 || runs.at(-1).child.signalCode) runs.push(start(t, "crashing", { queue }));
      return (await client.deadLetters.list(queue)).length + (await payloads(`${queue}-done`)).length === 8;
    });
    assert.deepEqual((await client.deadLetters.list(queue)).map(({ data }) => data), [3]);
    assert.ok(runs[0].lines().some((line) => line.endsWith("beside 7")));
    assert.equal(runs.flatMap((run) => run.lines()).findLast((line) => line.startsWith("3 ")), "3 starts beside 0");
  });
});

describe("many workers that serve", limits, () => {
  it("share one listener for each signal, and leave none", async (t) => {
    const { client, queue } = direct(t);
    const before = process.listenerCount("SIGTERM");
    const workers = range(11).map((n) => client.worker(`${queue}-${n}`, "g", async () => {}));
    const serving = workers.map((worker) => worker.serve());
    const during = process.listenerCount("SIGTERM");
    workers.forEach((worker) => worker.stop());
    await Promise.all(serving);
    assert.deepEqual([during, process.listenerCount("SIGTERM")], [before + 1, before]);
  });
});
