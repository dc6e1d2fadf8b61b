// No page shows old or foreign data as current. These tests suspend their node and need tenants,
// so they start a node of their own. `tokens.test.mjs` runs them.

import assert from "node:assert/strict";
import { join } from "node:path";
import { after, afterEach, before, describe, test } from "node:test";

import axe from "axe-core";

import { figure, open, useToken } from "./browser.mjs";
import { api, push, signed } from "./data.mjs";
import { Node, eventually, freePort } from "./nodes.mjs";

/** The first tenant has these names and this backlog. The second has only the queue `plain`. */
const SECRETS = /secret-|4,321|4\.3K/;
const BACKLOG = 4321;
const PAGES = [
  [""],
  ["queues"],
  ["queues", "secret-queue"],
  ["partitions", "secret-queue", "secret-key/1"],
  ["queue-keys"],
  ["key", "secret-queue", "secret-key"],
  ["consumers"],
  ["consumers", "secret-group"],
  ["job"],
  ["job", "secret-job"],
  ["messages"],
  ["dead-letters"],
  ["keys"],
  ["timers"],
  ["traces"],
  ["workload"],
  ["usage"],
  ["history"],
  ["system"],
];

const tenant = (org, more) => signed({ role: "admin", org, ...more });
const [FIRST, SECOND, OPERATOR] = [tenant("first"), tenant("second"), tenant("*")];

let node, at, dash, page;

async function startNode() {
  node = new Node(await freePort(), {
    METRICS_FLUSH_MS: "1000",
    JWT_ENABLED: "true",
    JWT_SECRET: process.env.QUEEN_SECRET,
    JWT_TENANT_CLAIM: "org",
  });
  at = node.at;
  await node.start();
}

async function fillTenants() {
  const first = (method, path, body) => api(method, `api/v1/${path}`, body, { at, token: FIRST });
  const place = { queue: "secret-queue", partition: "secret-key/1", payload: 1 };
  await first("POST", "push", { items: [{ ...place, transactionId: "secret-job" }] });
  await first("PUT", "limits/secret-queue", { perKey: { separator: "/" } });
  const { messages } = await first("GET", "pop/queue/secret-queue?consumerGroup=secret-group&subscriptionMode=all");
  const { transactionId, partitionId, leaseId } = messages[0];
  await first("POST", "ack", { consumerGroup: "secret-group", transactionId, partitionId, leaseId, status: "dlq", error: "secret-error" });
  await first("POST", "traces", { transactionId, partitionId, data: {}, traceNames: ["secret-trace"] });
  await first("POST", "push", { items: Array(BACKLOG).fill(place) });
  await first("PUT", "kv/secret-space/key", { value: 1, forever: true });
  await first("POST", "timers", [{ op: "schedule", queue: "secret-queue", timerKey: "secret-timer", txn: "t", delayMs: 3_600_000, payload: "MQ==" }]);
  await push([{ queue: "plain", payload: 1 }], { at, token: SECOND });
}

const requests = new Set();
/** Waits until no request is under way, also after the page has handled the last response. */
async function settled() {
  // Unlike a timer, a message is delivered while the clock is paused.
  const handled = () =>
    new Promise((resolve) => {
      const { port1, port2 } = new MessageChannel();
      port1.onmessage = () => resolve(true);
      port2.postMessage(null);
    });
  await eventually(async () => (await page.evaluate(handled)) && requests.size === 0 && (await page.evaluate(handled)) && requests.size === 0, "the responses");
}

const alarm = (text) => page.locator("#age").getByText(text);
const chart = (title) => page.getByRole("img", { name: title });

async function visit(token, place) {
  await useToken(page, token);
  await dash.go(...place);
  await settled();
  await page.locator("#age").waitFor({ state: "hidden" });
}

/** Suspends the node just after a refresh, which is the worst case, and lets 15 seconds pass on the page's clock. */
async function hang() {
  await page.clock.pauseAt((await page.evaluate(() => Date.now())) + 60_000);
  await settled();
  node.signal("SIGSTOP");
  await page.clock.runFor(15_000);
  await page.clock.resume();
}

/** The text of the page and of its charts, without the names that are part of its address. */
async function shown(place) {
  const text = await page.evaluate(() =>
    [document.querySelector("main").innerText, ...[...document.querySelectorAll("main svg")].map((svg) => svg.ariaLabel)].join("\n"),
  );
  return place.slice(1).reduceRight((rest, name) => rest.replaceAll(name, ""), text);
}

describe("loading", () => {
  before(async () => {
    await startNode();
    await fillTenants();
    dash = await open({ at, bypassCSP: true, expected: (_, text) => /status of (401|403|404)/.test(text) });
    page = dash.page;
    page.on("request", (request) => requests.add(request));
    for (const end of ["requestfinished", "requestfailed"]) page.on(end, (request) => requests.delete(request));
  });

  afterEach(async () => {
    node.signal("SIGCONT");
    await page.unrouteAll({ behavior: "ignoreErrors" });
    await page.keyboard.press("Escape");
  });

  after(async () => {
    await dash?.close();
    await node?.remove();
  });

  test("a token with a line break is accepted, and an invalid character is named", async () => {
    await dash.go("queues");
    await useToken(page, `${SECOND.slice(0, 40)}\n${SECOND.slice(40)}\n`);
    await page.getByRole("link", { name: "plain" }).waitFor();
    await page.getByRole("button", { name: "Token" }).click();
    await page.getByRole("dialog").getByLabel("Token").fill(`${SECOND.slice(0, 40)}…`);
    await page.getByRole("button", { name: "Save" }).click();
    await page.getByText("The token contains the invalid character “…”.").waitFor();
  });

  test("the overview reports a hung node within 15 seconds", async () => {
    await visit(OPERATOR, [""]);
    await page.getByRole("heading", { name: "No issues detected" }).waitFor();
    await hang();
    assert.equal(await page.locator("h1").innerText(), "Node unreachable");
    assert.equal(await page.locator("#node .badge").innerText(), "unreachable");
    assert.match(await page.locator("#age").innerText(), /^The node does not respond\. The data is old: it was loaded at \d{4}-/);
    for (const [size, width] of [["phone", 390], ["desktop", 1280]]) {
      await page.setViewportSize({ width, height: 900 });
      await page.screenshot({ path: join(process.env.QUEEN_PICTURES, `hung-light-${size}.png`) });
      await page.evaluate(axe.source);
      const { violations } = await page.evaluate(() => window.axe.run());
      assert.deepEqual(violations.map(({ id }) => id), []);
    }
  });

  test("a report that was slow during an outage ends with the next refresh", async () => {
    await visit(OPERATOR, ["queues"]);
    const json = { findings: [], total: 0, complete: false, incompleteReason: "No leader has answered." };
    const answer = async (route) => {
      await page.clock.runFor(2500);
      await route.fulfill({ json });
    };
    await page.route(/resources\/findings$/, answer, { times: 1 });
    await dash.go("");
    await page.getByText("No leader has answered.").waitFor();
    await page.clock.runFor(5000);
    await settled();
    assert.equal(await page.locator("h1").innerText(), "No issues detected");
  });

  test("the charts of a tenant have its own backlog and traffic", async () => {
    const hasTraffic = async (token) => (await api("GET", "api/v1/analytics/queue-ops", undefined, { at, token })).series.length > 0;
    await eventually(async () => (await hasTraffic(FIRST)) && hasTraffic(SECOND), "the recorded traffic");
    await visit(FIRST, [""]);
    await chart(/^Backlog\. messages: 4\.3K now/).waitFor();
    await useToken(page, SECOND);
    await figure(page, "Pending").getByText("1", { exact: true }).waitFor();
    assert.match(await chart(/^Backlog\./).getAttribute("aria-label"), /1 now, 1 peak/);
    const peak = async () => {
      const rates = chart(/^Messages per second.*pushed: [^,]+, [\d.]+K? peak/);
      const [, number, thousands] = /pushed: [^,]+, ([\d.]+)(K?) peak/.exec(await rates.getAttribute("aria-label"));
      return Number(number) * (thousands ? 1000 : 1);
    };
    // The first tenant's pushes make at least 72 a second in their minute.
    for (const place of ["", "history"]) {
      await visit(FIRST, [place]);
      assert.ok((await peak()) > 50, place);
      await visit(SECOND, [place]);
      assert.ok((await peak()) < 50, place);
    }
  });

  test("the clock stops while the data is old", async () => {
    await visit(FIRST, ["job", "secret-job"]);
    await hang();
    const times = () => page.locator(".jobs time").allInnerTexts();
    await page.clock.runFor(5000);
    const before = await times();
    await page.clock.runFor(120_000);
    assert.notDeepEqual(before, []);
    assert.deepEqual(await times(), before);
  });

  test("every page, with a hung node, an expired token and a changed tenant", async (t) => {
    const expired = `Bearer ${tenant("first", { exp: 1_000_000_000 })}`;
    for (const place of PAGES) {
      await t.test(place.join("/") || "overview", async (t) => {
        t.after(() => node.signal("SIGCONT"));
        await visit(FIRST, place);
        await hang();
        assert.ok(await alarm("The node does not respond.").isVisible());
        assert.match(await page.locator("#age").innerText(), /The data is old/);
        node.signal("SIGCONT");
        await settled();
        await page.clock.runFor(5000);
        await page.locator("#age").waitFor({ state: "hidden" });

        // The node sees the token as it will be after its expiry.
        await page.route(/\/api\/v1\//, (route) => route.continue({ headers: { ...route.request().headers(), authorization: expired } }));
        await page.clock.runFor(5000);
        await alarm("The node no longer accepts the token.").waitFor();
        await page.unrouteAll({ behavior: "wait" });

        await useToken(page, SECOND);
        assert.doesNotMatch(await shown(place), SECRETS);
        await settled();
        assert.doesNotMatch(await shown(place), SECRETS);
      });
    }
  });

  test("the page logged no errors", () => assert.deepEqual(dash.trouble, []));
});
