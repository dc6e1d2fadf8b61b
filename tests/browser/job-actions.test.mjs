// Support finds a job, reads it and acts on it. Each action does what its dialog has said.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { open, until } from "./browser.mjs";
import { ack, api, pop, push, timer } from "./data.mjs";

const HOSTILE = "<img src=x onerror=alert(1)>";
const HOLD = { retryLimit: 0, onRetriesExhausted: "hold" };

let dash, page, dialog;

before(async () => {
  dash = await open({ expected: (from, text) => /unblock|replay/.test(from) && /status of (400|404|409)/.test(text) });
  page = dash.page;
  dialog = page.getByRole("dialog");
});

after(() => dash?.close());

const configure = (queue, options) => api("POST", "api/v1/configure", { queue, options });
const store = (queue, transactionId, payload = 1, partition = "acme") => push([{ queue, partition, transactionId, payload }]);
const next = async (queue, group = "billing") => (await pop(queue, group, { batch: 1, leaseSeconds: 3600 }))?.messages[0];
const fail = async (queue, error = "declined") => ack("billing", await next(queue), "failed", error);
const lookUp = async (id) => (await api("GET", `api/v1/jobs?transactionId=${id}`)).jobs;
const button = (name, within = page) => within.getByRole("button", { name, exact: true });
const sees = (text) => page.locator(".jobs").getByText(text).first().waitFor();
const payload = (text) => page.locator(".payload").getByText(text).first().waitFor();

async function ask(name, effect) {
  await button(name, page.locator(".jobs")).click();
  await dialog.getByText(effect).waitFor();
}

async function confirm(name, outcome) {
  await button(name, dialog).click();
  await page.locator("#notices").getByText(outcome).getByRole("button").click();
}

test("a failing job is found without its ID, read and retried", async () => {
  await configure("orders", { ...HOLD, retryLimit: 1, retryDelay: 0 });
  await store("orders", "order-13", { card: "visa" });
  await fail("orders");
  await fail("orders", "the bank timed out");
  await store("orders", "healthy", 1, "globex");
  await next("orders");
  await page.getByRole("link", { name: "Jobs", exact: true }).click();
  await page.getByRole("heading", { name: "Failing partitions" }).waitFor();
  await page.getByRole("link", { name: "order-13" }).waitFor();
  assert.equal(await page.getByRole("link", { name: "globex" }).count(), 0);
  await page.getByRole("link", { name: "order-13" }).click();
  await sees("the bank timed out");
  await payload('"card": "visa"');
  await sees("2 failures (retry limit 1) · 2 deliveries");
  await ask("Retry now", "held again if it fails");
  assert.equal(await next("orders"), undefined);
  await confirm("Retry now", "Retrying order-13.");
  await sees(/^retrying$/);
  assert.equal((await next("orders")).transactionId, "order-13");
});

test("a stale page does not retry the job that has failed since", async () => {
  await configure("stale", HOLD);
  for (const id of ["stale-1", "stale-2"]) await store("stale", id);
  await fail("stale");
  await dash.go("job", "stale-1");
  await ask("Retry now", "keep their order");
  await api("POST", "api/v1/unblock", { queue: "stale", partition: "acme", consumerGroup: "billing", action: "dlq" });
  await fail("stale");
  await button("Retry now", dialog).click();
  await dialog.locator(".missing").waitFor();
  await sees(/^dead letter$/);
  assert.equal(await next("stale"), undefined);
});

test("a retry covers the other jobs of an unordered partition, and leaves a pause", async () => {
  await configure("loose", { ...HOLD, unorderedSpread: true });
  for (const id of ["loose-1", "loose-2"]) {
    await store("loose", id, 1, "spread-0");
    await fail("loose");
  }
  await api("POST", "api/v1/pause", { queue: "loose" });
  await dash.go("job", "loose-2");
  await ask("Retry now", "Every other held or waiting job");
  assert.match(await dialog.innerText(), /is paused/);
  await confirm("Retry now", "Retrying loose-2.");
  const [{ state, reason }] = (await lookUp("loose-1"))[0].groups;
  assert.deepEqual([state, reason], ["retrying", "paused"]);
});

test("a retry ends the delay of the whole key", async () => {
  await store("hooks", "hook-1", 1, "acme/1");
  await api("PUT", "api/v1/limits/hooks", { perKey: { separator: "/" } });
  const { transactionId, partitionId, leaseId } = await next("hooks");
  const outcome = { status: "retry", delayKey: true, delayMs: 3_600_000 };
  await api("POST", "api/v1/ack", { consumerGroup: "billing", transactionId, partitionId, leaseId, ...outcome });
  await store("hooks", "hook-2", 1, "acme/2");
  assert.equal(await next("hooks"), undefined);
  await dash.go("job", "hook-1");
  await ask("Retry now", "all jobs of that customer");
  await confirm("Retry now", "Retrying hook-1.");
  assert.ok((await next("hooks")) && (await next("hooks")));
});

test("a dead letter leads to its job, which is replayed only for the failed group", async () => {
  await configure("mails", { timeline: true });
  await store("mails", "mail-1");
  await ack("billing", await next("mails"), "dlq", "bounced");
  await ack("audit", await next("mails", "audit"), "completed");
  await dash.go("job");
  await page.getByRole("row", { name: /bounced/ }).getByRole("link", { name: "View job" }).click();
  await ask("Replay", "Only billing receives");
  assert.deepEqual(await page.locator(".jobs button").allInnerTexts(), ["Replay"]);
  await confirm("Replay", "Replayed mail-1 for billing.");
  await page.getByText("2 matches.").waitFor();
  await sees("Its dead letter was replayed, from offset 0 to 1");
  assert.equal(await next("mails", "audit"), undefined);
  assert.equal((await next("mails")).transactionId, "mail-1");
});

test("a long ID leaves room for its error, and a replay for a deleted group names the page that can do it", async () => {
  const id = "x".repeat(250);
  await store("orphans", id);
  await ack("gone", await next("orphans", "gone"), "dlq", "the group will be deleted");
  await api("DELETE", "api/v1/consumer-groups/gone/queues/orphans");
  await dash.go("job");
  const row = page.getByRole("row", { name: /will be deleted/ });
  assert.ok((await row.locator(".brief").boundingBox()).width >= 150);
  await row.getByRole("link", { name: "View job" }).click();
  await ask("Replay", "Only gone receives");
  await button("Replay", dialog).click();
  await dialog.getByText("replay it for all groups, from the Dead letters page").waitFor();
  await button("Close", dialog).click();
});

test("a replay that a conflating group skips is not called a replay", async () => {
  for (const [id, status] of [["price-1", "dlq"], ["price-2", "completed"]]) {
    await store("prices", id);
    await ack("billing", (await pop("prices", "billing", { conflation: true })).messages[0], status);
  }
  await dash.go("job", "price-1");
  await ask("Replay", "without a copy");
  await confirm("Replay", "A newer message has taken its place.");
});

test("a waiting job links to the job before it, and hostile text stays text", async () => {
  const id = `${HOSTILE}/?#%`;
  await configure("line", HOLD);
  await store("line", id, `${HOSTILE}\u202e`);
  await store("line", "behind");
  await fail("line", `refused\n at ${HOSTILE}`);
  await dash.go("job", "behind");
  await sees(`at ${HOSTILE}`);
  assert.equal(await button("Retry now").count(), 0);
  await page.getByRole("link", { name: id }).click();
  await payload(`${HOSTILE}\\u202e`);
  await ask("Cancel job", "no longer wait");
  assert.equal(await page.locator("main img, dialog img").count(), 0);
  await confirm("Cancel job", `Cancelled ${id}.`);
  assert.equal((await next("line")).transactionId, "behind");
});

test("each use of an ID has its own payload, and a cancel covers all of them", async () => {
  await configure("reused", { dedupWindowSeconds: 0 });
  for (const use of [1, 2, 3, 4]) await store("reused", "again", `use ${use}`);
  await next("reused");
  await dash.go("job", "again");
  await button("Show payload").click();
  await page.locator(".payload pre").nth(3).waitFor();
  assert.deepEqual(await page.locator(".payload pre").allInnerTexts(), [4, 3, 2, 1].map((use) => `"use ${use}"`));
  await button("Cancel job").first().click();
  await dialog.getByText("every message with this ID").waitFor();
  await confirm("Cancel job", "Still leased to billing.");
  await payload("use 4");
  assert.equal(await button("Cancel job").count(), 0);
  assert.deepEqual((await lookUp("again")).map((job) => job.status), Array(4).fill("cancelled"));
});

test("a timer leads to its job, and is cancelled unless another has taken its key", async () => {
  await configure("later", {});
  await timer("later", "reminder", "remind-1", "first");
  await dash.go("job");
  await page.getByRole("link", { name: "remind-1" }).click();
  await payload("first");
  await ask("Cancel timer", "will not be pushed");
  await timer("later", "reminder", "remind-2", "second");
  await button("Cancel timer", dialog).click();
  await dialog.getByText("The timer was replaced").waitFor();
  await dash.go("job", "reminder");
  await payload("second");
  await ask("Cancel timer", "will not be pushed");
  await confirm("Cancel timer", "Cancelled timer reminder with the job remind-2.");
  assert.deepEqual(await lookUp("remind-2"), []);
});

test("cancelling a recurring timer says that it ends the schedule", async () => {
  await configure("reports", {});
  await api("POST", "api/v1/timers", [{ op: "schedule", queue: "reports", timerKey: "yearly", txn: "a@b", cron: "0 0 1 1 *", payload: "MQ==" }]);
  await dash.go("job");
  await page.getByRole("link", { name: "a@b" }).click();
  await ask("Cancel timer", "all its future jobs");
  await confirm("Cancel timer", "Cancelled timer yearly");
  await sees("A cancelled timer leaves nothing");
});

test("a pasted ID is trimmed, unless a job has those spaces", async () => {
  await store("pasted", "id-7", "plain");
  await store("pasted", " id-7 ", "spaced");
  await dash.go("job");
  for (const [typed, found] of [["\u00a0id-7\t ", "plain"], [" id-7 ", "spaced"]]) {
    await page.getByLabel("Transaction ID").fill(typed);
    await page.keyboard.press("Enter");
    await page.getByText("1 match.").waitFor();
    await payload(found);
  }
});

test("a search without a match names its queue, and the limit of a timer's key", async () => {
  await store("scoped", "id-8", "found");
  await dash.go("job");
  await page.getByLabel("Transaction ID").fill("id-8");
  await page.getByLabel("Queue", { exact: true }).fill("scoped ");
  await page.keyboard.press("Enter");
  await payload("found");
  await page.getByLabel("Transaction ID").fill("acme/id-8");
  await page.keyboard.press("Enter");
  await page.getByText(`stored in queue "scoped". A timer key finds a job only until the timer fires.`).waitFor();
});

test("payloads that are large, binary, damaged or only in a dead letter", async () => {
  await store("odd", "dead", "kept");
  await ack("billing", await next("odd"), "dlq");
  await api("POST", "api/v1/purge", { queue: "odd", partition: "acme" });
  await until(dash, async () => (await lookUp("dead"))[0].source === "dead_letter", "the purge");
  await dash.go("job", "dead");
  await payload("kept");

  await store("odd", "large", `${"word ".repeat(10_000)}end`);
  await dash.go("job", "large");
  await payload("Showing 20,000 of 50,005 characters.");
  await button("Show all").click();
  await payload("word end");

  await store("odd", "binary", { k: null, v: "//4A", t: 1 });
  await dash.go("job", "binary");
  await payload("base64");

  await page.route(/v1\/fetch$/, (route) => route.fulfill({ json: { entries: [{ records: [], error: "CORRUPT_MESSAGE" }] } }));
  await button("Refresh").click();
  await payload("Cannot read the payload: its record is damaged.");
  assert.equal(await button("Cancel job").count(), 1);
});

test("a retried job is followed to its end, and its payload is loaded once", async () => {
  await page.unrouteAll();
  await configure("followed", HOLD);
  await store("followed", "followed-1", "the payload");
  await fail("followed");
  await dash.go("job", "followed-1");
  await ask("Retry now", "held again");
  await confirm("Retry now", "Retrying followed-1.");
  await payload("the payload");
  const drawn = await page.locator(".payload pre").elementHandle();
  const message = await next("followed");
  await until(dash, () => page.locator(".jobs").getByText("running", { exact: true }).isVisible(), "a running job");
  await ack("billing", message, "completed");
  await until(dash, () => page.getByRole("cell", { name: "completed", exact: true }).isVisible(), "a completed job");
  assert.ok(await drawn.isVisible());
});

test("a long search is not refreshed, and says so with a stopped clock", async () => {
  for (const partition of ["a", "b"]) await store("scattered", "scattered-1", 1, partition);
  const first = { jobs: [], scanned: 1, total: 2, nextCursor: "rest" };
  const rest = { jobs: await lookUp("scattered-1"), scanned: 1, nextCursor: null };
  await page.route(/v1\/jobs\?/, (route) => route.fulfill({ json: route.request().url().includes("cursor=") ? rest : first }));
  await dash.go("job", "scattered-1");
  await sees("A long search is not refreshed.");
  const before = await page.locator(".jobs time").allInnerTexts();
  await page.clock.fastForward(120_000);
  assert.deepEqual(await page.locator(".jobs time").allInnerTexts(), before);
  await page.unrouteAll();
});

test("a key's dead letters and the timers are refreshed, without the filter that is being typed", async () => {
  await store("renewed", "renewed-1");
  await dash.go("key", "renewed", "acme");
  await page.getByText("No dead letters found.").waitFor();
  await ack("billing", await next("renewed"), "dlq", "declined");
  await until(dash, () => button("renewed-1").isVisible(), "the dead letter");
  await dash.go("timers", "renewed");
  await page.getByText("No timers scheduled for renewed.").waitFor();
  await page.getByLabel("Queue").fill("half-typ");
  await timer("renewed", "new-timer", "renewed-2", 1);
  await until(dash, () => button("new-timer").isVisible(), "the timer");
});

test("nothing went wrong in the page", () => assert.deepEqual(dash.trouble, []));
