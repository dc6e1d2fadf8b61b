// Counts and names stay true when nodes stop and return. A chart has one point a minute, so some
// tests wait for the end of a minute, and all run at the same time.

import assert from "node:assert/strict";
import { describe, test } from "node:test";

import { cell, open, useToken } from "./browser.mjs";
import { ack, api, push, signed, take } from "./data.mjs";
import { Node, eventually, freePort, members } from "./nodes.mjs";

/** @typedef {import("node:test").TestContext} Context */

const MINUTE_MS = 60_000;
const thisMinute = () => Date.now() - (Date.now() % MINUTE_MS);

/**
 * @param {Context} t
 * @param {Node[]} nodes
 */
async function started(t, nodes) {
  t.after(() => Promise.all(nodes.map((node) => node.remove())));
  await Promise.all(nodes.map((node) => node.start()));
  return nodes;
}

/**
 * @param {Context} t
 * @param {string} [at]
 */
async function dashboard(t, at) {
  const dash = await open({ at });
  t.after(() => dash.close());
  return dash;
}

/**
 * The points of the line "pushed", read from the drawing.
 * @param {import("playwright-core").Page} page
 * @returns {Promise<number[]>}
 */
async function pushedPoints(page) {
  const plot = page.getByRole("img", { name: /^Messages per second/ });
  await plot.locator('path.line-0[d^="M"]').waitFor({ state: "attached" });
  return plot.evaluate((svg) => {
    const top = Number(svg.parentElement.querySelector(".top").textContent);
    const corners = svg.querySelector("path.line-0").getAttribute("d").matchAll(/ ([\d.]+)/g);
    return [...corners].map(([, y]) => top * (1 - y / svg.viewBox.baseVal.height));
  });
}

/**
 * Pushes 5 messages for each second that the node has served, until `isDone`. On a busy host, the
 * node has served for seconds when this begins. Its uptime is no measure: that includes the time
 * in which it loaded its directory, which the chart leaves out.
 * @param {Node} node
 * @param {() => boolean} isDone
 */
async function pushSteadily(node, isDone) {
  await eventually(() => node.servingSince !== undefined, "the node's log");
  const { at, servingSince: began } = node;
  let pushed = 0;
  await eventually(async () => {
    const due = Math.round((Date.now() - began) / 200) - pushed;
    if (due > 0) await push(Array(due).fill({ queue: "steady", payload: 1 }), { at });
    pushed += due;
    return isDone();
  }, "the end of the load");
}

const python = (/** @type {string} */ error) =>
  `Traceback (most recent call last):\n  File "/srv/shop/billing/tasks.py", line 7, in charge\n${"    pay(order, customer, card)\n".repeat(4)}${error}\n`;
const javascript = (/** @type {string} */ place) => `\n    at ${place} (file:///app/pay.js:3:9)\n    at async run (file:///app/main.js:8:1)`;
const go = (/** @type {string} */ place) => `goroutine 7 [running]:\nmain.${place}(0xc000012345)\n\t/app/pay.go:12 +0x1d\n`;
const COMMAND = "the command exited with code 1";

/**
 * The summary that the page must show, and the error as a worker sends it. `place` differs between two jobs.
 * @type {[string, (place: string) => string][]}
 */
const ERRORS = [
  ["ValueError: no card", () => python("ValueError: no card")],
  ["KeyError: 'iban'", () => python("KeyError: 'iban'")],
  ["TimeoutError: the bank", (place) => `${python(`OSError: ${place}`)}\nDuring handling of the above exception:\n\n${python("TimeoutError: the bank")}`],
  ["OSError: disk", (place) => `OSError: disk\n${python("OSError: disk").replace("charge", place)}`],
  ["fetch failed caused by refused", (place) => `fetch failed${javascript(place)}\ncaused by refused${javascript(place)}`],
  ["the handler panicked: nil map", (place) => `the handler panicked: nil map\n${go(place)}`],
  ["the handler panicked: no stock", () => "the handler panicked: no stock"],
  [`${COMMAND}: ValueError: no card`, (place) => `${COMMAND}: log of ${place}\n${python("ValueError: no card")}`],
  [`${COMMAND}: KeyError: 'cut'`, () => `${COMMAND}: ${python("KeyError: 'cut'").slice(20)}`],
  [`${COMMAND}: Error: declined`, (place) => `${COMMAND}: /app/${place}.js:3\n  throw error;\n  ^\n\nError: declined${javascript(place)}\n\nNode.js v22.1.0`],
  [`${COMMAND}: panic: nil pointer`, (place) => `${COMMAND}: panic: nil pointer\n[signal SIGSEGV: ${place}]\n\n${go(place)}`],
  [`${COMMAND}: no stock`, (place) => `${COMMAND}: thread 'main' panicked at src/${place}.rs:2:5:\nno stock\nnote: run with \`RUST_BACKTRACE=1\``],
  [`${COMMAND}: curl: no route`, (place) => `${COMMAND}: log of ${place}\ncurl: no route`],
];

describe("counts", { concurrency: true }, () => {
  test("a restart does not show in the chart of a steady load", async (t) => {
    await eventually(() => Date.now() - thisMinute() < 40_000, "room for a restart in this minute");
    const [node] = await started(t, [new Node(await freePort())]);
    const restartAt = Date.now() + 8000;
    await pushSteadily(node, () => Date.now() > restartAt);
    await node.stop();
    await node.start();
    const end = thisMinute() + MINUTE_MS;
    await pushSteadily(node, () => Date.now() > end + 2000);
    const dash = await dashboard(t, node.at);
    for (const place of [["history"], ["queues", "steady"]]) {
      await dash.go(...place);
      await dash.page.getByRole("heading", { level: 1, name: place.at(-1) }).waitFor();
      const points = await pushedPoints(dash.page);
      assert.ok(points.every((rate) => Math.abs(rate - 5) <= 0.5), `${place}: ${points}`);
    }
  });

  /** @type {Record<string, ((node: Node) => unknown)[]>} */
  const outages = {
    stopped: [(node) => node.stop(), (node) => node.start()],
    suspended: [(node) => node.signal("SIGSTOP"), (node) => node.signal("SIGCONT")],
  };
  for (const [outage, [leave, comeBack]] of Object.entries(outages)) {
    test(`pushes count once after a follower was ${outage}`, async (t) => {
      const nodes = await started(t, await members({ METRICS_FLUSH_MS: "1000" }));
      const roles = await Promise.all(nodes.map(async ({ at }) => (await api("GET", "health", undefined, { at })).raft.role));
      const follower = nodes[roles.indexOf("follower")];
      const { at } = nodes.find((node) => node !== follower);
      const get = (/** @type {string} */ path, from = at) => api("GET", `api/v1/${path}`, undefined, { at: from });
      const sampledMs = async () => (await get("raft/history/queues", follower.at)).sampledMs.reduce((sum, [, ms]) => sum + ms, 0);
      await eventually(async () => (await sampledMs()) > 4000, "the follower's first samples");
      await leave(follower);
      await push(Array(200).fill({ queue: "burst", payload: 1 }), { at });
      const end = Math.max(thisMinute() + MINUTE_MS, Date.now() + 5000);
      await eventually(() => Date.now() > end + 1000, "the next minute");
      await comeBack(follower);
      const listed = () => api("GET", "api/v1/resources/queues", undefined, { at: follower.at, status: [200, 503] });
      await eventually(async () => (await listed()).queues?.length > 0, "the follower's return");
      const before = await sampledMs();
      await eventually(async () => (await sampledMs()) > before + 4000, "further samples");

      const { series, nodesMissing } = await get("analytics/queue-ops?queue=burst");
      assert.deepEqual([series.reduce((sum, step) => sum + step.pushMessages, 0), nodesMissing], [200, []]);
      // Only the node that served the push has it in its own figures.
      const served = Math.max(...(await get("analytics/worker-metrics")).timeSeries.map((step) => step.pushPerSecond));
      const dash = await dashboard(t, at);
      await dash.go("queues", "burst");
      await dash.page.getByRole("heading", { level: 1, name: "burst" }).waitFor();
      const charted = (await pushedPoints(dash.page)).reduce((sum, rate) => sum + rate);
      assert.ok(Math.abs(charted / served - 1) < 0.25, `${charted} a second in the chart, ${served} served`);
    });
  }

  test("a node keeps its name, and has it on every page", async (t) => {
    const [, second] = await started(t, await members({ METRICS_FLUSH_MS: "1000" }));
    await second.stop();
    await second.start();
    const { page, go } = await dashboard(t, second.at);
    assert.equal(await page.locator("span.name").first().innerText(), "node-2");
    await go("system");
    await page.getByRole("table", { name: "Nodes", exact: true }).waitFor();
    assert.match(await cell(page, "Nodes", "(this node)", "Node"), /node-2/);
    assert.match(await cell(page, "Nodes", "node-3", "Node"), /^3/);
    await go("history");
    await page.getByRole("heading", { name: "node-2", exact: true }).waitFor();
  });

  test("a route that the token may not read does not make the data old", async (t) => {
    const [{ at }] = await started(t, await members({ JWT_ENABLED: "true", JWT_SECRET: process.env.QUEEN_SECRET }));
    const { page } = await dashboard(t, at);
    const refusal = () => page.waitForResponse((it) => it.url().includes("raft/liveness") && it.status() === 403);
    const first = refusal();
    await useToken(page, signed({ queen_grants: ["read queue=mail"] }));
    await first;
    await refusal();
    assert.equal(await page.locator("#age").isVisible(), false);
  });

  test("a queue's chart names the node whose deliveries it lacks", async (t) => {
    const nodes = await started(t, await members({ METRICS_FLUSH_MS: "1000" }));
    const roles = await Promise.all(nodes.map(async ({ at }) => (await api("GET", "health", undefined, { at })).raft.role));
    const { at } = nodes[roles.indexOf("leader")];
    await push([{ queue: "mail", payload: 1 }], { at });
    await nodes[roles.indexOf("follower")].stop();
    const { page, go } = await dashboard(t, at);
    await go("queues", "mail");
    await page.getByText(`no response from node ${roles.indexOf("follower") + 1}`).waitFor();
  });

  test("the top errors and the list have the class and message of each kind of error", async (t) => {
    const { page, go } = await dashboard(t);
    // "Top errors" has room for eight.
    for (const [queue, errors] of Object.entries({ libraries: ERRORS.slice(0, 7), commands: ERRORS.slice(7) })) {
      for (const [at, [, error]] of errors.entries()) {
        for (const place of ["charge", "refund"]) {
          await push([{ queue, partition: "p", transactionId: `${queue}-${at}-${place}`, payload: 1 }]);
          await ack("g", await take("w", queue, "g", "p"), "dlq", error(place));
        }
      }
      await go("dead-letters", queue);
      await page.getByRole("button", { name: `${queue}-0-charge` }).waitFor();
      const top = page.getByRole("table", { name: "Top errors" });
      await top.waitFor();
      const rows = (await top.locator("tbody tr").allInnerTexts()).map((row) => row.replace(/\s+/g, " ").trim());
      assert.deepEqual(rows.sort(), errors.map(([summary]) => `${summary.replace("code 1", "code <n>")} 2`).sort());
      for (const [at, [summary]] of errors.entries()) {
        assert.equal((await cell(page, "Dead letters", `${queue}-${at}-charge`, "Error")).replace(/\s+/g, " "), summary);
      }
    }
  });
});
