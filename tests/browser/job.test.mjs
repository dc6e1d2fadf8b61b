// "What happened to order 13?", answered from the overview in two steps for each state.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { cell, open, until, url } from "./browser.mjs";
import { ack, api, pop, progress, push, timer, trace } from "./data.mjs";

const ERROR = "the <b>bank</b> timed out";
const HOUR_MS = 3_600_000;

let dash, page;

before(async () => {
  dash = await open();
  page = dash.page;
});

after(() => dash?.close());

const configure = (queue, options) => api("POST", "api/v1/configure", { queue, options });
const store = (queue, ...ids) => push(ids.map((transactionId) => ({ queue, partition: "acme", transactionId, payload: 1 })));
const next = async (queue, group = "billing") => (await pop(queue, group, { batch: 1, wait: true, leaseSeconds: 3600 })).messages[0];
const press = (name, within = page) => within.getByRole("button", { name, exact: true }).click();
const shown = () => page.locator(".jobs").innerText();
const lookUp = async (id) => (await api("GET", `api/v1/jobs?transactionId=${id}`)).jobs;

async function ask(id) {
  await dash.go("");
  await page.getByLabel("Find a job").fill(id);
  await page.keyboard.press("Enter");
  await page.getByRole("button", { name: "Refresh" }).waitFor();
}

async function assertState(state, details, group = "billing") {
  assert.equal(await cell(page, "Consumer groups", group, "State"), state);
  assert.match(await cell(page, "Consumer groups", group, "Details"), details);
}

test("scheduled: for when, and whether deduplication will drop it", async () => {
  await timer("later", "reminder", "order-13-later", {});
  await ask("order-13-later");
  assert.match(await shown(), /scheduled.*Due\s+in \d+ (min|h)/s);
  await configure("later", { dedupWindowSeconds: 86_400 });
  await timer("later", "second reminder", "order-13-later", {});
  await press("Refresh");
  await page.getByText("2 matches.").waitFor();
  assert.match(await shown(), /Deduplication will drop/);
});

test("waiting: behind how many, and why", async () => {
  await store("waiting", "order-11", "order-12", "order-13-waiting");
  await next("waiting");
  await ask("order-13-waiting");
  await assertState("waiting", /behind 2 messages.*Leased/s);
});

test("running: on which worker, and since when", async () => {
  await store("running", "order-13-running");
  const headers = { "x-queen-consumer": "web-3:42" };
  await fetch(`${url}/api/v1/pop/queue/running?consumerGroup=billing&subscriptionMode=all&leaseSeconds=3600`, { headers });
  await ask("order-13-running");
  await assertState("running", /web-3:42.*It started (now|\d+ \w+ ago)/);
});

test("running: its kind, and its progress as it changes", async () => {
  await push([{ queue: "exports", transactionId: "export-13", headers: { kind: "<i>export</i>" }, payload: 1 }]);
  const message = await next("exports");
  await progress("exports", "billing", message, "<b>page</b> 1");
  await ask("export-13");
  assert.match(await shown(), /Kind\s+<i>export<\/i>/);
  await assertState("running", /Progress, reported .*<b>page<\/b> 1/s);
  await progress("exports", "billing", message, 0);
  await until(dash, async () => (await page.locator(".reported pre").innerText()) === "0", "the new progress");
  await ack("billing", message, "completed");
  await until(dash, async () => (await page.locator(".reported").count()) === 0, "no progress after the end");
});

test("a batch: its state and counts, for a part and for the finishing job", async () => {
  const finishing = { queue: "imports", kind: "import.done", transactionId: "<b>may</b>.zip" };
  const part = (transactionId) => ({ queue: "documents", kind: "parse", partition: "acme", consumerGroup: "billing", transactionId, payload: 1 });
  const send = (batch) => api("POST", "api/v1/jobs/batch", { ...finishing, payload: 1, batch });
  const batch = page.locator(".batch");
  const shows = (pattern) => until(dash, async () => pattern.test(await batch.innerText()), String(pattern));
  await send({ parts: [0, 1, 2, 3, 4, 5].map((n) => part(`page-${n}`)) });
  await ask("page-0");
  assert.match(await batch.innerText(), /State\s+open.*<b>may<\/b>\.zip \(import\.done\)\s+Parts\s+6\s+Pending\s+6.*Deadline\s+in \d/s);
  await send({ seal: true });
  for (const status of ["completed", "completed", "dlq"]) await ack("billing", await next("documents"), status);
  await shows(/sealed.*Pending\s+3\s+Completed\s+2\s+Failed\s+1\s+Cancelled\s+0/s);
  assert.equal(await page.locator(".jobs b").count(), 0);

  await batch.getByRole("link", { name: finishing.transactionId }).click();
  await batch.getByText("This job").waitFor();
  await api("POST", "api/v1/jobs/batch/cancel", finishing);
  await shows(/finished\s*It was cancelled.*This job.*Pending\s+0.*Cancelled\s+3/s);
  assert.doesNotMatch(await batch.innerText(), /Deadline/);

  await store("documents", "page-alone");
  await ask("page-alone");
  assert.equal(await batch.count(), 0);
});

test("retrying: when, and after which error", async () => {
  await configure("retrying", { retryBackoff: 1, retryDelay: HOUR_MS, retryDelayMax: HOUR_MS });
  await store("retrying", "order-13-retrying");
  await ack("billing", await next("retrying"), "failed", ERROR);
  await ask("order-13-retrying");
  await assertState("retrying", /^(?=.*for another \d+ (min|h)).*failed once.*the <b>bank<\/b> timed out/s);
  assert.match(await shown(), /Failures are not recorded/);
});

test("held: with its error", async () => {
  await configure("held", { retryLimit: 0, onRetriesExhausted: "hold" });
  await store("held", "order-13-held");
  await ack("billing", await next("held"), "failed", ERROR);
  await ask("order-13-held");
  await assertState("held", /timed out/);
});

test("completed after two failures: each delivery, with the traces between them", async () => {
  await configure("orders", { timeline: true });
  await store("orders", "order-13");
  await ack("billing", await next("orders"), "failed", ERROR);
  await ack("billing", await next("orders"), "failed", `${ERROR}\n  at charge (billing.js:7)`);
  const message = await next("orders");
  await trace({ partitionId: message.partitionId, transactionId: "order-13", eventType: "<b>charged</b>", data: { cents: 1200 } });
  await ack("billing", message, "completed");
  await until(dash, async () => (await lookUp("order-13"))[0].timeline.length === 4, "the events");
  await ask("order-13");
  await assertState("completed", /Completed/);
  const rows = await page.getByRole("table", { name: "Timeline" }).locator("tbody tr").allInnerTexts();
  const expected = [/^(now|.* ago).*billing.*Delivery 1 failed.*<b>bank/s, /Delivery 2 failed.*billing\.js:7/s, /<b>charged.*1200/s, /completed/i];
  expected.forEach((pattern, at) => assert.match(rows[at], pattern));
  assert.equal(await page.locator(".jobs b").count(), 0);
});

test("ended differently in two groups, at an address that can be shared", async () => {
  const id = "<i>order</i> 13/?#%";
  await store("ended", id);
  await ack("billing", await next("ended"), "dlq", ERROR);
  await ack("mail", await next("ended", "mail"), "completed");
  await ask(id);
  await page.reload();
  await page.getByText("1 match.").waitFor();
  assert.equal(await page.locator("h1").innerText(), `Job ${id}`);
  await assertState("dead letter", /timed out/);
  await assertState("completed", /Completed/, "mail");
});

test("removed: the dead letter is found, and no job is called completed", async () => {
  await store("removed", "order-13-dead", "order-13-gone");
  await ack("billing", await next("removed"), "dlq", ERROR);
  await configure("removed", { retentionEnabled: true, retentionSeconds: 1 });
  await until(dash, async () => (await lookUp("order-13-gone"))[0].source !== "message", "the retention");
  await ask("order-13-dead");
  await assertState("dead letter", /timed out/);
  assert.match(await shown(), /no longer stored/);
  await ask("order-13-gone");
  assert.match(await shown(), /Status\s+no longer stored/);
  assert.doesNotMatch(await shown(), /completed/);
  await ask("order-13-never");
  assert.match(await shown(), /^No job with this ID is stored/);
});

test("a long search shows its progress, and claims nothing when it is stopped", async () => {
  const step = { jobs: [], scanned: 10, total: 30, nextCursor: "more" };
  await page.route(/v1\/jobs\?transactionId=far$/, (route) => route.fulfill({ json: step }));
  await page.route(/cursor=more/, () => {});
  await dash.go("job", "far");
  await page.getByText("Searching: 0 matches, 10 of 30 messages scanned.").waitFor();
  await press("Stop");
  assert.equal(await shown(), "");
  await page.route(/cursor=more/, (route) => route.fulfill({ json: { ...step, nextCursor: null } }));
  await press("Continue");
  await page.getByText("No job with this ID is stored").waitFor();
});

test("key delays are shown as neither redeliveries nor failures", async () => {
  await store("hooks", "hook-1");
  await api("PUT", "api/v1/limits/hooks", { perKey: { separator: "/" } });
  for (const delayMs of [1, 1, 1, HOUR_MS]) {
    const { transactionId, partitionId, leaseId } = await next("hooks");
    const outcome = { status: "retry", delayKey: true, delayMs, error: "429 from acme" };
    await api("POST", "api/v1/ack", { consumerGroup: "billing", transactionId, partitionId, leaseId, ...outcome });
  }
  for (const names of [["partitions", "hooks", "acme"], ["queue-keys", "hooks"], ["job", "hook-1"]]) {
    await dash.go(...names);
    const row = page.getByRole("row").filter({ hasText: "429 from acme" });
    await until(dash, () => row.isVisible(), names[0]);
    assert.doesNotMatch(await row.innerText(), /redeliver|failed/i);
    assert.match(await row.innerText(), /delayed 4 times/);
  }
  await assertState("retrying", /0 failures \(retry limit 10\) · 4 deliveries/);
});

test("Timers lists those of all queues before one is named", async () => {
  for (const queue of ["invoices", "reports"]) {
    await configure(queue, {});
    await timer(queue, "monthly", `${queue}-1`, {});
  }
  await dash.go("timers");
  await page.getByRole("link", { name: "invoices-1" }).waitFor();
  await page.getByRole("link", { name: "reports-1" }).click();
  await page.locator(".jobs").getByText("scheduled", { exact: true }).waitFor();
});

test("Create queue offers the preset and spares an existing queue, and the editor has the options for jobs", async () => {
  const dialog = page.getByRole("dialog");
  const options = async (queue) => (await configure(queue, {})).options;
  await configure("existing", { preset: "none" });
  await dash.go("queues");
  await press("Create queue");
  assert.equal(await dialog.getByLabel("Preset").inputValue(), "recommended");
  await dialog.getByLabel("Name").fill("existing");
  await press("Create", dialog);
  await dialog.getByText("The queue existing already exists.").waitFor();
  assert.equal((await options("existing")).retryLimit, 3);
  await dialog.getByLabel("Name").fill("fresh");
  await press("Create", dialog);
  await press("Edit options");
  for (const name of ["timeline", "declaredGroupsOnly"]) await dialog.locator(`[name=${name}]`).check();
  await press("Save", dialog);
  await dialog.waitFor({ state: "detached" });
  const { preset, timeline, declaredGroupsOnly } = await options("fresh");
  assert.deepEqual([preset, timeline, declaredGroupsOnly], ["recommended", true, true]);
});

test("the preset Jobs sets up a new queue, and warns of the limits that an existing one keeps", async () => {
  const dialog = page.getByRole("dialog");
  await dash.go("queues");
  await press("Create queue");
  await dialog.getByLabel("Name").fill("fair");
  await dialog.getByLabel("Preset").selectOption("jobs");
  await press("Create", dialog);
  await page.getByRole("heading", { name: "fair", level: 1 }).waitFor();
  assert.equal((await configure("fair", {})).options.unorderedSpread, true);
  assert.deepEqual(await api("GET", "api/v1/limits/fair"), { perKey: { separator: "/", share: "time" } });

  await api("PUT", "api/v1/limits/existing", { maxInFlight: 3 });
  await dash.go("queues", "existing");
  await page.getByRole("heading", { name: "existing", level: 1 }).waitFor();
  await press("Edit options");
  await dialog.getByLabel("Preset", { exact: true }).selectOption("jobs");
  await press("Save", dialog);
  await page.getByText("the preset jobs keeps the queue's existing limits").waitFor();
  assert.equal((await configure("existing", {})).options.unorderedSpread, true);
});

test("nothing went wrong in the page", () => assert.deepEqual(dash.trouble, []));
