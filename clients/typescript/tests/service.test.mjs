// The application in examples/service, which the README quotes.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, describe, it } from "node:test";
import { fileURLToPath, pathToFileURL } from "node:url";
import { promisify } from "node:util";
import { Client } from "queen-client";
import { startBroker } from "queen-client/testing";
import ts from "typescript";
import { start } from "./host.mjs";
import { range, until } from "./support.mjs";

const root = fileURLToPath(new URL("..", import.meta.url));
const example = join(root, "examples/service");
const sources = new Map(readdirSync(example).map((name) => [name, readFileSync(join(example, name), "utf8")]));
const TIMEOUT_MS = 300_000;

describe("the example of a service", { timeout: TIMEOUT_MS }, () => {
  // Node.js 20 cannot run TypeScript.
  const project = mkdtempSync(join(tmpdir(), "queen-service-"));
  after(() => rmSync(project, { recursive: true }));
  mkdirSync(join(project, "node_modules"));
  symlinkSync(root, join(project, "node_modules/queen-client"));
  writeFileSync(join(project, "package.json"), '{ "type": "module" }');
  for (const [name, source] of sources) writeFileSync(join(project, name.replace(/ts$/, "js")), ts.transpile(source, { module: "esnext", target: "es2022" }));
  const run = (args, env) => promisify(execFile)(process.execPath, args, { cwd: project, env, timeout: TIMEOUT_MS, killSignal: "SIGKILL" });

  it("passes its unit tests without a broker", async () => {
    assert.match((await run(["--test-reporter=tap", "service.test.js"], {})).stdout, /# pass 6\n# fail 0/);
    assert.match((await run(["--test-reporter=tap", "imports.test.js"], {})).stdout, /# pass 4\n# fail 0/);
  });

  it("runs, and repairs 200 of 2,000 dead letters", async (t) => {
    const broker = await startBroker();
    t.after(broker.stop);
    assert.deepEqual((await run(["main.js"], { QUEEN_URL: broker.url })).stdout.trimEnd().split("\n"), [
      "mail: Welcome, Your report",
      "webhooks: 1, 2, 3; indexed: plan",
      "exported may.csv",
      "the large export is cancelled",
      "may.zip is done: 3 of 3, 1 failed (b.exe)",
      "200 mails completed, 1800 dead letters deleted",
    ]);
  });

  /** A broker with the import's queue, and a worker that is started again after each crash. `calls` lists what the workers have done. */
  async function importing(t, ratePerSecond, input) {
    const imports = pathToFileURL(join(project, "imports.js")).href;
    const [broker, service, workers] = [await startBroker(), await import(imports), []];
    const client = new Client(broker.url);
    let isOver = false;
    t.after(() => ((isOver = true), client.close().then(broker.stop)));
    await service.limitDocuments(client, ratePerSecond);
    const supervise = async () => {
      do workers.push(start(t, "importing", { url: broker.url, imports, malformed: [], ...input }));
      while ((await workers.at(-1).ended).signal === "SIGKILL" && !isOver);
    };
    void supervise();
    const calls = (name) => workers.flatMap(({ lines }) => lines().map((line) => JSON.parse(line))).filter(([call]) => call === name).map((call) => call.slice(2));
    return { client, service, workers, calls };
  }

  const request = { tenant: "acme", archive: "all.zip" };
  const names = range(5000).map((n) => `d${n}`);

  it("imports 5,000 documents, of which three are malformed and one crashes its worker", async (t) => {
    const [malformed, crashing] = [["d1", "d2500", "d4999"], "d700"];
    const { client, service, workers, calls } = await importing(t, 5000, { malformed, crashing, leaseSeconds: 2 });
    assert.equal(await service.startImport(client, request, names), true);
    await until(() => calls("summary").length > 0 && new Set(calls("failed").map(([name]) => name)).size === 4);
    assert.deepEqual(calls("summary"), [[{ reason: "done", total: 5000, pending: 0, completed: 4996, failed: 4, cancelled: 0 }]]);
    // A crash can repeat a failure job, as it can any other.
    const errors = Object.fromEntries(calls("failed"));
    assert.deepEqual(Object.keys(errors).sort(), [...malformed, crashing].sort());
    for (const name of malformed) assert.equal(errors[name], "the document is malformed");
    assert.ok(workers.length > 1);
    assert.equal(await service.importProgress(client, request), "5000 of 5000, 4 failed");
    assert.equal(await service.startImport(client, request, names), false);
  });

  it("runs an urgent document in one of the next slots of a shared rate, and cancels the import", async (t) => {
    const { client, service, calls } = await importing(t, 10);
    await service.startImport(client, request, names);
    await until(() => calls("parsed").length > 20);
    await client.enqueue(service.parseUrgent, { ...request, name: "urgent" });
    const before = calls("parsed").length;
    const position = () => calls("parsed").findIndex(([name]) => name === "urgent");
    await until(() => position() >= 0);
    assert.ok(position() - before < 10, `${position() - before} documents went first`);
    assert.match(await service.importProgress(client, request), /^[1-9]\d+ of 5000, 0 failed$/);
    await service.cancelImport(client, request);
    await until(() => calls("summary").length > 0);
    const [[{ reason, completed, cancelled }]] = calls("summary");
    assert.deepEqual([reason, completed + cancelled, cancelled > 4000], ["cancelled", 5000, true]);
  });

  it("has all the TypeScript that the README shows", () => {
    const unindented = (text) => text.replace(/^ +/gm, "");
    const blocks = readFileSync(join(root, "README.md"), "utf8").split("```ts\n").slice(1).map((rest) => rest.split("```")[0]);
    assert.notEqual(blocks.length, 0);
    for (const block of blocks) assert.ok([...sources.values()].some((source) => unindented(source).includes(unindented(block))), block);
  });
});
