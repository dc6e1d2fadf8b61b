// The application in examples/service, which the README quotes.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, describe, it } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { startBroker } from "queen-client/testing";
import ts from "typescript";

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
  });

  it("runs, and repairs 200 of 2,000 dead letters", async (t) => {
    const broker = await startBroker();
    t.after(broker.stop);
    assert.deepEqual((await run(["main.js"], { QUEEN_URL: broker.url })).stdout.trimEnd().split("\n"), [
      "mail: Welcome, Your report",
      "webhooks: 1, 2, 3; indexed: plan",
      "exported may.csv",
      "the large export is cancelled",
      "200 mails completed, 1800 dead letters deleted",
    ]);
  });

  it("has all the TypeScript that the README shows", () => {
    const unindented = (text) => text.replace(/^ +/gm, "");
    const blocks = readFileSync(join(root, "README.md"), "utf8").split("```ts\n").slice(1).map((rest) => rest.split("```")[0]);
    assert.notEqual(blocks.length, 0);
    for (const block of blocks) assert.ok([...sources.values()].some((source) => unindented(source).includes(unindented(block))), block);
  });
});
