// The page of a key: what it shows, and that its actions reach the key's partitions and no others.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, test } from "node:test";

import { cell, figure, open, until } from "./browser.mjs";
import { ack, api, push, take } from "./data.mjs";

const KEY = "<b>acme";
const ERROR = "card <i>declined</i>";
const LIMITS = {
  maxBacklog: 9000,
  perKey: { separator: "/", share: "time", ratePerSecond: 500, burst: 900, maxInFlight: 5, maxBacklog: 100 },
  keys: { [KEY]: { ratePerSecond: 700, weight: 3 }, closed: { maxBacklog: 0 } },
};

let dash, page;

const dialog = () => page.getByRole("dialog");
const table = (name) => page.getByRole("table", { name, exact: true });
const press = (name, within = page) => within.getByRole("button", { name, exact: true }).click();
const shows = (name, value) => figure(page, name).filter({ hasText: new RegExp(`^${value}$`) }).waitFor();
const dismiss = async () => {
  await page.keyboard.press("Escape");
  await dialog().waitFor({ state: "detached" });
};
const fill = (queue, partitions, payload = 1) => push(partitions.map((partition) => ({ queue, partition, payload })));
const backlogs = async (queue) => {
  const { partitions } = await api("GET", `api/v1/resources/queues/${queue}/depth`);
  return Object.fromEntries(partitions.filter((row) => row.pending > 0).map((row) => [row.partition, row.pending]));
};

async function fail(queue, partition, status, error) {
  const path = `api/v1/pop/queue/${queue}/partition/${encodeURIComponent(partition)}?consumerGroup=billing&subscriptionMode=all&batch=1`;
  await ack("billing", (await api("GET", path)).messages[0], status, error);
}

/** Exports the key that is shown, and returns the lines of each file. */
async function exported(files) {
  const downloads = [];
  const note = (download) => downloads.push(download);
  page.on("download", note);
  await press("Export");
  await press("Export", dialog());
  await until(dash, () => downloads.length === files, "the downloads");
  page.off("download", note);
  const paths = await Promise.all(downloads.map((download) => download.path()));
  await dismiss();
  return paths.map((path) => readFileSync(path, "utf8").trimEnd().split("\n").map((line) => JSON.parse(line)));
}

before(async () => {
  await api("POST", "api/v1/configure", { queue: "orders", options: { retryLimit: 0, onRetriesExhausted: "hold" } });
  await api("PUT", "api/v1/limits/orders", LIMITS);
  for (const partition of [KEY, `${KEY}/1`, `${KEY}/2`, `${KEY}2`, `${KEY}2/1`]) {
    await push([1, 2, 3].map((payload) => ({ queue: "orders", partition, transactionId: `t${payload}`, payload })));
  }
  await fail("orders", `${KEY}/1`, "failed", ERROR);
  await fail("orders", `${KEY}/2`, "dlq", "our letter");
  await fail("orders", `${KEY}2`, "failed", "their error");
  await fail("orders", `${KEY}2/1`, "dlq", "their letter");
  await api("POST", "api/v1/pause", { queue: "orders", partition: `${KEY}2/1` });
  dash = await open({ expected: (from, text) => /status of (400|404|429)/.test(text) && /\/(push|limits|resources)/.test(from) });
  page = dash.page;
});

after(() => dash?.close());

test("a partition and a named key link to the key", async () => {
  await dash.go("partitions", "orders", `${KEY}/1`);
  await page.getByRole("link", { name: "View customer key" }).click();
  await page.getByRole("heading", { name: KEY, exact: true }).waitFor();
  await dash.go("queues", "orders");
  await page.getByText("closed: backlog cap 0").waitFor();
  await table("Limits").getByRole("link", { name: KEY }).click();
  await shows("Backlog", 8);
});

test("it shows the key's backlog, limits, errors and dead letters, and those of no other key", async () => {
  await shows("Partitions", 3);
  await shows("Cap", 100);
  assert.equal(await cell(page, "Limits", "each group", "This customer key"), "700 per second, 5 in flight, backlog cap 100, weight 3");
  assert.equal(await cell(page, "Limits", "each group", "All customer keys together"), "backlog cap 9,000");
  await table("Lagging partitions").locator("tbody tr").first().getByText(ERROR).waitFor();
  await table("Dead letters").getByText("our letter").waitFor();
  assert.doesNotMatch(await page.locator("main").innerText(), /their|acme2/);
  assert.equal(await page.locator("main b, main i").count(), 0);
});

test("the cap is set and removed, and the other limits stay", async () => {
  const save = async (cap) => {
    await press("Set cap");
    await dialog().getByLabel("maxBacklog").fill(cap);
    await press("Save", dialog());
  };
  await save("0");
  await shows("Cap", "0 full");
  const keys = { ...LIMITS.keys, [KEY]: { ...LIMITS.keys[KEY], maxBacklog: 0 } };
  assert.deepEqual(await api("GET", "api/v1/limits/orders"), { ...LIMITS, keys });
  await save("");
  await shows("Cap", 100);
  assert.deepEqual(await api("GET", "api/v1/limits/orders"), LIMITS);
});

test("the limits editor keeps caps, also one that is set while it is open, and a group gets none", async () => {
  await dash.go("queues", "orders");
  await press("Set limits");
  await dialog().getByLabel("Consumer group").fill("billing");
  await press("Save", dialog());
  await dialog().locator(".missing", { hasText: "maxBacklog applies to all groups" }).waitFor();
  await dialog().getByLabel("Consumer group").fill("");
  await press("Save", dialog());
  await dialog().waitFor({ state: "detached" });
  assert.deepEqual(await api("GET", "api/v1/limits/orders"), LIMITS);
  /** Saves limits in the editor, after someone else has set a cap. */
  const edit = async (limits, maxBacklog) => {
    await press("Edit", table("Limits"));
    await dialog().getByLabel("Limits as JSON").fill(JSON.stringify(limits));
    await api("PATCH", "api/v1/limits/orders", { maxBacklog });
    await press("Save", dialog());
    await dialog().waitFor({ state: "detached" });
    assert.deepEqual(await api("GET", "api/v1/limits/orders"), { ...limits, maxBacklog });
  };
  await edit({ ...LIMITS, maxInFlight: 77 }, 7000);
});

test("the push form shows a full backlog and an exceeded quota as refusals", async () => {
  await press("Push message");
  await dialog().getByLabel("Partition").fill("closed/1");
  await press("Push", dialog());
  await dialog().getByText("Refused: the backlog is at its cap.").waitFor();
  await api("PUT", "api/v1/quota", { maxPartitions: 1 });
  await dialog().getByLabel("Partition").fill("new");
  await press("Push", dialog());
  await dialog().getByText("Refused: the tenant is at its quota.").waitFor();
  await api("DELETE", "api/v1/quota");
  await dismiss();
});

test("an export has all partitions of the key", async () => {
  await dash.go("key", "orders", KEY);
  const partitions = (lines) => [...new Set(lines.flatMap((line) => (line.type === "message" ? [line.partition] : [])))].sort();
  assert.deepEqual((await exported(1)).map(partitions), [[KEY, `${KEY}/1`, `${KEY}/2`]]);
});

test("a message is cancelled on the key's page and where it is shown, and is then listed as cancelled", async () => {
  await press("Cancel a message");
  await dialog().getByLabel("Partition").fill(`${KEY}2`);
  await dialog().getByLabel("Transaction ID").fill("t2");
  await press("Cancel message", dialog());
  await dialog().getByText("This partition belongs to another customer key.").waitFor();
  await dialog().getByLabel("Partition").fill(KEY);
  await press("Cancel message", dialog());
  await page.getByText("Cancelled t2.").waitFor();
  await dash.go("messages", "orders", KEY);
  await press("t3");
  await press("Cancel message", dialog());
  await press("Cancel message", page.getByRole("dialog", { name: "Cancel message t3?" }));
  await page.getByText("Cancelled t3.").waitFor();
  await page.getByLabel("State").selectOption("cancelled");
  await press("Search");
  await table("Messages").getByText("t1").waitFor({ state: "detached" });
  assert.equal(await table("Messages").getByText("cancelled").count(), 2);
  await press("t3");
  await dialog().getByText("This message is cancelled.").waitFor();
  await dialog().getByRole("link", { name: "View customer key" }).click();
});

test("a purge counts first, and spares a key with a longer name", async () => {
  const before = await backlogs("orders");
  await press("Purge");
  await dialog().getByText(/^Dry run: \d+ messages .* in 3 partitions will be removed/).waitFor();
  assert.deepEqual(await backlogs("orders"), before);
  await press("Purge", dialog());
  await shows("Backlog", 0);
  assert.deepEqual(await backlogs("orders"), { [`${KEY}2`]: 3, [`${KEY}2/1`]: 2 });
});

test("an erasure needs the key's name, and its status survives a reload", async () => {
  await press("Erase");
  await dialog().getByText(/in 3 partitions, 1 dead letter and 0 timers will be erased/).waitFor();
  await dialog().getByLabel("Type the customer key to confirm").fill("acme");
  await press("Erase", dialog());
  await dialog().getByText("The name does not match.").waitFor();
  await dialog().getByLabel("Type the customer key to confirm").fill(KEY);
  await press("Erase", dialog());
  await dialog().waitFor({ state: "detached" });
  await shows("Partitions", 0);
  await page.getByText("No dead letters found.").waitFor();
  await page.reload();
  await until(dash, async () => (await table("Erasures").getByText("done", { exact: true }).count()) === 1, "the erasure is done");
  assert.deepEqual(await backlogs("orders"), { [`${KEY}2`]: 3, [`${KEY}2/1`]: 2 });
  assert.deepEqual((await api("GET", "api/v1/dlq?queue=orders")).messages.map((row) => row.errorMessage), ["their letter"]);
});

test("an erasure shows what it waits for", async () => {
  const route = /\/api\/v1\/erasures\/./;
  await page.route(route, async (request) => {
    const json = { ...(await (await request.fetch()).json()), status: "rewriting", waitingFor: [{ name: "dublin", reason: "it is down" }] };
    await request.fulfill({ json });
  });
  await page.reload();
  await page.getByText("Waiting for dublin: it is down").first().waitFor();
  await dash.go("queues");
  await page.unrouteAll({ behavior: "wait" });
});

test("without a separator a key is one partition, and its export follows the pages", async () => {
  await fill("plain", ["a/1"]);
  for (let sent = 0; sent < 12; sent += 1) await fill("plain", ["a"], "x".repeat(500_000));
  await dash.go("key", "plain", "a");
  await shows("Backlog", 12);
  const [lines] = await exported(1);
  assert.deepEqual(lines.map((line) => line.type), ["export", ...Array(12).fill("message"), "end"]);
});

test("a key that ends like the separator does not reach another key's partitions", async () => {
  await api("PUT", "api/v1/limits/colons", { perKey: { separator: "::" } });
  await fill("colons", ["a:", "a:::1", "::2"]);
  for (const key of ["a:", ""]) {
    await dash.go("key", "colons", key);
    await shows("Backlog", 1);
    await press("Purge");
    await press("Purge", dialog());
    await shows("Backlog", 0);
  }
  assert.deepEqual(await backlogs("colons"), { "a:::1": 1 });
});

test("a key's error is found behind more than 1,000 older backlogs", async () => {
  await api("POST", "api/v1/configure", { queue: "wide", options: { retryLimit: 0, onRetriesExhausted: "hold" } });
  await api("PUT", "api/v1/limits/wide", { perKey: { separator: "/" } });
  await fill("wide", Array.from({ length: 1100 }, (_, at) => `big/${at}`));
  await api("GET", "api/v1/pop/queue/wide?consumerGroup=billing&subscriptionMode=all&batch=1");
  await fill("wide", ["small/1"]);
  await fail("wide", "small/1", "failed", ERROR);
  await dash.go("key", "wide", "small");
  await table("Lagging partitions").getByText(ERROR).waitFor();
  await dash.go("key", "wide", "big");
  await shows("Backlog", "1,100");
});

test("the editor sets and removes the sharing of time", async () => {
  await dash.go("queues", "wide");
  for (const [share, text] of [["time", "Customer keys share the workers' time."], [undefined, "Customer keys share the messages."]]) {
    await press("Edit", table("Limits"));
    await dialog().getByLabel("Limits as JSON").fill(JSON.stringify({ perKey: { separator: "/", share } }));
    await press("Save", dialog());
    await table("Limits").getByText(text).waitFor();
  }
});

test("the list shows who uses the workers, and warns of spread jobs without a key", async () => {
  await api("PUT", "api/v1/limits/shared", { perKey: { separator: "/" } });
  await fill("shared", ["idle/1", "spread-7", "working/1"]);
  await fail("shared", "working/1", "completed");
  await dash.go("queue-keys", "shared");
  await page.getByText("Queue shared has spread jobs without a customer key.").waitFor();
  await page.getByLabel("Sort by").selectOption("share");
  await press("Search");
  await table("Customer keys").locator("tbody tr").first().getByText("100.0%", { exact: true }).waitFor();
  assert.match(await cell(page, "Customer keys", "working", "Job time"), /^\d.*s$/);
  assert.equal(await cell(page, "Customer keys", "idle", "Job time"), "–");
  await table("Customer keys").getByRole("link", { name: "working" }).click();
  await shows("Share of workers", "100.0%");
});

test("the list puts the key whose jobs all fail first, with each key's failure rate", async () => {
  await api("POST", "api/v1/configure", { queue: "mixed", options: { retryLimit: 100, retryDelay: 0 } });
  await api("PUT", "api/v1/limits/mixed", { perKey: { separator: "/" } });
  await fill("mixed", [...Array(12).fill("healthy/1"), "wrecked/1"]);
  const attempt = async (partition, status) => ack("g", await take("w", "mixed", "g", partition), status, status === "failed" ? "down" : undefined);
  for (const status of [...Array(9).fill("completed"), "failed"]) await attempt("healthy/1", status);
  for (let count = 0; count < 5; count += 1) await attempt("wrecked/1", "failed");
  await dash.go("queue-keys", "mixed");
  await table("Customer keys").getByRole("link", { name: "wrecked" }).waitFor();
  assert.match(await cell(page, "Customer keys", "wrecked", "Failure rate"), /^100\.0%\s+of last 5$/);
  assert.match(await cell(page, "Customer keys", "healthy", "Failure rate"), /^10\.0%\s+of last 10$/);
  const [first, second] = await table("Customer keys").locator("tbody tr").allInnerTexts();
  assert.match(first, /^wrecked.*Needs attention/s);
  assert.doesNotMatch(second, /Needs attention/);
});

test("the list has the held partitions of a queue without a separator", async () => {
  await api("POST", "api/v1/configure", { queue: "keyless", options: { retryLimit: 0, onRetriesExhausted: "hold" } });
  await fill("keyless", ["acme"]);
  await ack("g", await take("w", "keyless", "g", "acme"), "failed", "down");
  await dash.go("queue-keys", "keyless");
  assert.equal(await table("Customer keys").getByRole("link", { name: "acme" }).getAttribute("href"), "#/partitions/keyless/acme");
});

test("a key of a missing queue has no actions", async () => {
  await dash.go("key", "missing", "a");
  await page.getByText("Queue not found").waitFor();
  assert.equal(await page.locator("main").getByRole("button").count(), 0);
});

test("the page logged no errors", () => assert.deepEqual(dash.trouble, []));
