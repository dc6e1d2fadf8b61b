// The pages claim only what they know: about time, history, customers and permissions.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, test } from "node:test";

import { cell, figure, open, until, useToken } from "./browser.mjs";
import { ack, api, pop, push, signed, timer } from "./data.mjs";
import { Node, eventually, freePort } from "./nodes.mjs";

const HOUR_MS = 3_600_000;

let dash, page, dialog;

before(async () => {
  dash = await open({ expected: (_, text) => /status of 404/.test(text) });
  page = dash.page;
  dialog = page.getByRole("dialog");
});

after(() => dash?.close());

const press = (name, within = page) => within.getByRole("button", { name, exact: true }).first().click();
const sees = (text, within = page) => within.getByText(text).first().waitFor();
const enqueue = (queue, key, more) => api("POST", "api/v1/jobs/enqueue", { jobs: [{ queue, kind: "bill", key, payload: 1, ...more }] });
const end = async (queue, status) => ack("billing", (await pop(queue, "billing", { batch: 1 })).messages[0], status, "declined");

/** Runs a test against a node of its own, which it may stop. */
async function withNode(settings, run) {
  const node = new Node(await freePort(), settings);
  await node.start();
  const own = await open({ at: node.at, expected: () => true });
  try {
    await run(node, own);
  } finally {
    await own.close();
    await node.remove();
  }
}

test("a job that is due in 47 hours shows that, and its time", async () => {
  await enqueue("due", "acme", { transactionId: "later", delayMs: 47.5 * HOUR_MS });
  await dash.go("job", "later");
  await sees("Due");
  assert.match(await page.locator(".jobs").innerText(), /Due\s+in 1 d 23 h\s+\d{4}-\d\d-\d\d \d\d:\d\d:\d\d/);
});

test("a schedule is found by its name, and shows its cron line", async () => {
  for (const key of ["acme", "globex"]) await enqueue("reports", key, { schedule: "nightly", cron: "0 3 * * *" });
  await dash.go("job", "nightly");
  await sees("2 matches.");
  await sees("0 3 * * * (UTC)");
});

test("the warning about deduplication is true", async () => {
  const warnings = async () => (await api("GET", "api/v1/jobs?transactionId=order-1")).jobs.filter((job) => job.warning).length;
  await api("POST", "api/v1/configure", { queue: "twice", options: { dedupWindowSeconds: 86_400 } });
  await push([{ queue: "twice", transactionId: "order-1", payload: 1 }]);
  await timer("twice", "first", "order-1", 1);
  await timer("twice", "debounce:1", "order-1", 1);
  await dash.go("job", "order-1");
  await sees("3 matches.");
  assert.doesNotMatch(await page.locator(".jobs").innerText(), /Deduplication/);
  await timer("twice", "second", "order-1", 1);
  assert.equal(await warnings(), 1);
  for (const timerKey of ["first", "debounce:1", "second"]) {
    await api("POST", "api/v1/timers", [{ op: "run", queue: "twice", timerKey }]);
    await eventually(async () => !(await api("GET", `api/v1/timers/twice/${timerKey}`)).found, "the timer fires");
    if (timerKey !== "second") assert.equal(await warnings(), 1);
  }
  assert.equal((await api("GET", "api/v1/messages?queue=twice")).total, 3);
});

test("Retry all names a pause", async () => {
  await enqueue("paused", "acme");
  await end("paused", "failed");
  await api("POST", "api/v1/pause", { queue: "paused", key: "acme" });
  await dash.go("key", "paused", "acme");
  await press("Retry all");
  await sees("The pause of customer key acme of paused still applies.", dialog);
});

test("a customer who has only dead letters is listed first, and Retry all offers their replay", async () => {
  await enqueue("letters", "zeta");
  await end("letters", "dlq");
  await enqueue("letters", "acme");
  await dash.go("queue-keys", "letters");
  await sees("zeta");
  assert.match(await page.locator("tbody tr").first().innerText(), /^zeta/);
  assert.match(await cell(page, "Customer keys", "zeta", "Reason"), /1 dead letter/);
  await dash.go("key", "letters", "zeta");
  await press("Retry all");
  await sees("It has 1 dead letter, which only a replay runs again.", dialog);
  await press("Replay", dialog);
  await sees("1 dead letter will be replayed", dialog);
  await press("Replay", dialog);
  await sees("Replayed 1 of 1 dead letter.");
});

test("a queue's page shows its failure rate", async () => {
  await dash.go("queues", "paused");
  await until(dash, async () => (await figure(page, "Failure rate").allInnerTexts()).includes("100.0%"), "the failure rate");
});

test("the export of a customer who has only delayed jobs has them", async () => {
  await dash.go("key", "due", "acme");
  await press("Export");
  const download = page.waitForEvent("download");
  await press("Export", dialog);
  await sees("0 messages, 1 timer and 0 dead letters", dialog);
  const lines = readFileSync(await (await download).path(), "utf8").trimEnd().split("\n");
  assert.deepEqual(lines.map((line) => JSON.parse(line).type), ["export", "timer", "end"]);
});

test("Cancel a message finds a spread job of the customer, and of no other", async () => {
  for (const key of ["acme", "globex"]) await enqueue("spread", key, { transactionId: "job-7" });
  await enqueue("spread", "acme", { transactionId: "job-8", delayMs: HOUR_MS });
  await dash.go("key", "spread", "acme");
  const cancel = async (id) => {
    await press("Cancel a message");
    await dialog.getByLabel("Transaction ID").fill(id);
    await press("Cancel message", dialog);
  };
  await cancel("job-7");
  await sees("Cancelled job-7.");
  const { jobs } = await api("GET", "api/v1/jobs?transactionId=job-7");
  assert.deepEqual(jobs.map((job) => `${job.partition.split("/")[0]} ${job.status}`).sort(), ["acme cancelled", "globex pending"]);
  await cancel("job-8");
  await page.getByRole("button", { name: "Cancel timer" }).waitFor();
});

test("a cancel spares the job of another kind that has the same ID", async () => {
  for (const kind of ["bill", "mail", "ship"]) await enqueue("kinds", "acme", { kind, transactionId: "o1", partition: "p" });
  const states = async () => (await api("GET", "api/v1/jobs?transactionId=o1")).jobs.map((job) => `${job.kind} ${job.status}`).sort();
  await dash.go("key", "kinds", "acme");
  await press("Cancel a message");
  await dialog.getByLabel("Transaction ID").fill("o1");
  await press("Cancel message", dialog);
  await sees("Several jobs have this ID", dialog);
  await dialog.locator("[name=kind]").fill("mail");
  await press("Cancel message", dialog);
  await sees("Cancelled o1.");
  assert.deepEqual(await states(), ["bill pending", "mail cancelled", "ship pending"]);
  await dash.go("job", "o1");
  await press("Cancel job");
  await press("Cancel job", dialog);
  await dialog.waitFor({ state: "hidden" });
  assert.equal((await states()).filter((state) => state.endsWith("pending")).length, 1);
});

test("saving the options of a deleted queue does not create it", async () => {
  await api("POST", "api/v1/configure", { queue: "gone", options: {} });
  await dash.go("queues", "gone");
  await press("Edit options");
  await dialog.locator("[name=leaseTime]").fill("77");
  await api("DELETE", "api/v1/resources/queues/gone");
  await press("Save", dialog);
  await sees("Queue not found", dialog);
  await api("GET", "api/v1/resources/queues/gone", undefined, { status: 404 });
});

test("the address of Queues has its filter and its order", async () => {
  await dash.go("queues");
  await page.getByLabel("Filter by name").fill("letters");
  await page.getByLabel("Sort by").selectOption("size");
  assert.match(page.url(), /#\/queues\?search=letters&sort=size$/);
  await page.reload();
  await page.getByRole("link", { name: "letters", exact: true }).waitFor();
  assert.deepEqual([await page.locator("tbody tr").count(), await page.getByLabel("Sort by").inputValue()], [1, "size"]);
});

test("Workload says that a minute is incomplete", async () => {
  // A real one would take two minutes. The node's own tests cover which minutes it names.
  await page.route("**/analytics/workload*", async (route) => {
    const json = await (await route.fetch()).json();
    await route.fulfill({ json: { ...json, partialFrom: ["2027-01-09T09:32:00Z"] } });
  });
  await dash.go("workload");
  await sees("the minute from 2027-01-09 10:32:00");
  await dash.go("queues");
  await page.unrouteAll({ behavior: "ignoreErrors" });
  assert.deepEqual(dash.trouble, []);
});

test("a chart whose samples ended 23 minutes ago does not show them as current", () =>
  withNode({ METRICS_FLUSH_MS: "500" }, async (node, { page: own, go }) => {
    await push([{ queue: "old", payload: 1 }], { at: node.at });
    await eventually(async () => (await api("GET", "api/v1/analytics/queue-ops", undefined, { at: node.at })).series.length > 0, "a sample");
    await own.clock.setSystemTime(Date.now() + 23 * 60_000);
    await go("history");
    const chart = own.locator(".chart").first();
    await chart.locator("path.line-0[d^=M]").waitFor({ state: "attached" });
    const lastX = Number(/([\d.]+) [\d.]+(?:h1)?$/.exec(await chart.locator("path.line-0").getAttribute("d"))[1]);
    assert.ok(lastX > 550 && lastX < 650, `the line ends at ${lastX} of 1000`);
    assert.match(await chart.locator(".legend").innerText(), /pushed\s+–/);
  }));

test("the backlog's history outlasts a crash", () =>
  withNode({ METRICS_FLUSH_MS: "500" }, async (node, { page: own, go }) => {
    await push([1, 2, 3].map((payload) => ({ queue: "kept", payload })), { at: node.at });
    const series = async () => (await api("GET", "api/v1/analytics/backlog", undefined, { at: node.at })).series;
    await eventually(async () => (await series()).at(-1)?.backlog === 3, "a sample");
    await node.stop("SIGKILL");
    // The next sample is then far away.
    await node.start({ METRICS_FLUSH_MS: "3600000" });
    await api("POST", "api/v1/purge", { queue: "kept", all: true }, { at: node.at });
    await go("queues", "kept");
    await own.getByRole("img", { name: /^Backlog\. messages: 0 now, 3 peak/ }).waitFor();
  }));

test("a tenant's admin is told that Usage needs an operator's token", () =>
  withNode({ JWT_ENABLED: "true", JWT_SECRET: process.env.QUEEN_SECRET, JWT_TENANT_CLAIM: "org" }, async (_, { page: own, go }) => {
    await useToken(own, signed({ role: "admin", org: "acme" }));
    await go("usage");
    await sees("this requires an operator's token", own);
  }));

test("a narrow token can retry its group, and is told that a repeated push may be a copy", () =>
  withNode({ JWT_ENABLED: "true", JWT_SECRET: process.env.QUEEN_SECRET }, async (node, { page: own, go }) => {
    const admin = { at: node.at, token: signed({ role: "admin" }) };
    const options = { retryLimit: 0, onRetriesExhausted: "hold", dedupWindowSeconds: 0 };
    await api("POST", "api/v1/configure", { queue: "q", options }, admin);
    await api("PUT", "api/v1/limits/q", { perKey: { separator: "/" } }, admin);
    await push([{ queue: "q", partition: "acme/1", payload: 1 }], admin);
    const popped = () => api("GET", "api/v1/pop/queue/q?consumerGroup=billing&subscriptionMode=all", undefined, admin);
    const [{ transactionId, partitionId, leaseId }] = (await popped()).messages;
    await useToken(own, signed({ queen_grants: ["read queue=q", "manage queue=q group=billing"] }));
    await go("key", "q", "acme");
    const ownDialog = own.getByRole("dialog");
    await press("Retry all", own);
    await sees("This ends its holds", ownDialog);
    // The job fails only while the dialog is open.
    await api("POST", "api/v1/ack", { transactionId, partitionId, leaseId, consumerGroup: "billing", status: "failed" }, admin);
    await press("Retry all", ownDialog);
    await sees("Retrying customer key acme of q.", own);
    assert.equal((await popped()).messages.length, 1);

    await useToken(own, signed({ role: "write-only" }));
    await go("queues", "q");
    await press("Push message", own);
    await own.route("**/api/v1/push", (route) => route.fetch().then(() => route.abort()), { times: 1 });
    await press("Push", ownDialog);
    await sees("The outcome is unknown", ownDialog);
    await press("Push", ownDialog);
    await sees("the earlier attempt may have stored a copy", ownDialog);
  }));
