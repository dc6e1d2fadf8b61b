// Each page shows what the node holds.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { cell, figure, open, until } from "./browser.mjs";
import { ack, api, flights, push, shop, take, trace } from "./data.mjs";

let dash, page, known;

const number = (value) => new Intl.NumberFormat("en").format(value);

before(async () => {
  known = await flights();
  await shop();
  dash = await open();
  page = dash.page;
});

after(() => dash?.close());

test("the overview says what waits and what needs somebody", async () => {
  const waiting = known.waiting + 3 + 3;
  await until(dash, async () => (await figure(page, "Pending").innerText()) === number(waiting), "what waits");
  assert.equal(await figure(page, "In flight").innerText(), "2");
  assert.equal(await figure(page, "Dead letters").innerText(), "1");
  await page.getByRole("link", { name: 'No worker has ever polled queue "audit".' }).waitFor();
  await page.getByRole("link", { name: 'Queue "shop.orders" has 1 dead letter.' }).waitFor();
  assert.match(await page.locator("h1").innerText(), /1 issue needs attention/);
  const comb = await page.locator("svg.comb").getAttribute("aria-label");
  assert.match(comb, /^610 partitions/);
  assert.equal(await page.locator("svg.comb path").count(), 610);
});

test("the charts follow what is pushed", async () => {
  const chart = page.getByRole("img", { name: /^Messages per second/ });
  await until(
    dash,
    async () => {
      await push([{ queue: "audit", payload: 1 }]);
      return /pushed: 0?\.?[1-9]/.test(await chart.getAttribute("aria-label"));
    },
    "a rate of pushes",
  );
});

test("the list of queues has their counts", async () => {
  await dash.go("queues");
  await page.getByRole("link", { name: "flights" }).waitFor();
  assert.equal(await cell(page, "Queues", "flights", "Stored"), number(known.messages));
  assert.equal(await cell(page, "Queues", "flights", "Partitions"), number(known.partitions));
  assert.equal(await cell(page, "Queues", "flights", "Pending"), number(known.waiting));
  assert.equal(await cell(page, "Queues", "shop.orders", "In flight"), "2");
  assert.equal(await cell(page, "Queues", "shop.orders", "Dead letters"), "1");
  await page.getByRole("searchbox").fill("ORD");
  await page.getByRole("link", { name: "flights" }).waitFor({ state: "detached" });
  await page.getByRole("link", { name: "shop.orders" }).waitFor();
});

test("a queue shows its partitions, its groups and its options", async () => {
  await dash.go("queues", "shop.orders");
  await page.getByRole("table", { name: "Partitions", exact: true }).waitFor();
  assert.equal(await figure(page, "Pending").innerText(), "3");
  assert.equal(await cell(page, "Partitions", "customer-1", "Pending"), "2");
  assert.equal(await cell(page, "Partitions", "customer-2", "In flight"), "2");
  assert.match(await cell(page, "Consumer groups", "packing", "Lagging partitions"), / of 2$/);
  await dash.go("queues", "flights");
  await page.getByText(`Showing the top 25 of ${number(known.partitions)} partitions by backlog.`).waitFor();
});

test("groups show how far they are behind", async () => {
  await dash.go("consumers");
  await page.getByRole("table", { name: "Consumer groups" }).waitFor();
  assert.equal(await cell(page, "Consumer groups", "billing", "Lag"), number(known.waiting));
  assert.equal(await cell(page, "Consumer groups", "boards", "Lag"), "0");
  await dash.go("consumers", "packing");
  await page.getByRole("table", { name: "Partitions", exact: true }).waitFor();
  assert.equal(await cell(page, "Partitions", "customer-2", "Lease"), "in flight");
  await dash.go("consumers", "billing");
  await page.getByText(`This group reads ${number(known.partitions)} partitions`).waitFor();
});

test("messages are found by partition and state, and shown whole", async () => {
  await dash.go("messages", "shop.orders");
  const rows = page.getByRole("table", { name: "Messages" }).locator("tbody tr");
  await rows.first().waitFor();
  assert.equal(await rows.count(), 6);
  await page.getByLabel("State").selectOption("dead_letter");
  await page.getByRole("button", { name: "Search" }).click();
  await page.getByRole("button", { name: "order-4" }).waitFor({ state: "detached" });
  await page.getByRole("button", { name: "order-1" }).click();
  const dialog = page.getByRole("dialog", { name: "order-1" });
  await dialog.getByText('"total": 120.5').waitFor();
  await dialog.getByText("card refused: the bank does not answer").waitFor();
  await page.keyboard.press("Escape");
  await dash.go("messages", "flights");
  await page.getByRole("button", { name: "Next" }).click();
  await page.getByRole("button", { name: "Previous" }).waitFor();
  assert.equal(await rows.count(), 50);
});

test("dead letters say why", async () => {
  await dash.go("dead-letters");
  await page.getByRole("table", { name: "Dead letters" }).waitFor();
  assert.equal(await cell(page, "Dead letters", "order-1", "Error"), "card refused: the bank does not answer");
  assert.equal(await cell(page, "Dead letters", "order-1", "Group"), "packing");
});

test("keys show their values and stand in no address", async () => {
  await dash.go("keys");
  await page.getByRole("button", { name: "stock" }).click();
  await page.getByRole("table", { name: "KV keys" }).waitFor();
  assert.equal(await cell(page, "Namespaces", "stock", "KV keys"), "3");
  assert.equal(await cell(page, "KV keys", "tea", "Value"), '{"left":12}');
  await page.getByLabel("KV key prefix").fill("honey");
  await page.getByRole("button", { name: "Search" }).click();
  await page.getByRole("button", { name: "tea" }).waitFor({ state: "detached" });
  await page.getByRole("button", { name: "honey/dark" }).click();
  await page.getByRole("dialog", { name: "honey/dark" }).locator("pre", { hasText: "null" }).waitFor();
  assert.doesNotMatch(page.url(), /honey/);
  await page.keyboard.press("Escape");
});

test("timers show when they are due and what they push", async () => {
  await dash.go("timers", "reminders");
  await page.getByRole("table", { name: "Timers" }).waitFor();
  assert.match(await cell(page, "Timers", "order-1", "Due"), /^in (59|5\d|1) (min|h)/);
  await page.getByRole("button", { name: "order-2" }).click();
  await page.getByRole("dialog").getByText('"order": 2').waitFor();
  await page.keyboard.press("Escape");
});

test("traces are found by name and by message", async () => {
  const { messages } = await api("GET", "api/v1/messages?queue=shop.orders");
  const { partitionId } = messages.find((message) => message.transactionId === "order-6");
  await trace({ transactionId: "order-6", partitionId, data: { step: "packed" }, traceNames: ["parcel-6"] });
  await dash.go("traces");
  await page.getByRole("button", { name: "parcel-6" }).click();
  await page.getByRole("table", { name: "Traces", exact: true }).waitFor();
  assert.equal(await cell(page, "Traces", "order-6", "Data"), '{"step":"packed"}');
  await dash.go("messages", "shop.orders");
  await page.getByRole("button", { name: "order-6" }).click();
  await page.getByRole("link", { name: "View traces" }).click();
  await page.getByRole("heading", { name: "Traces for order-6" }).waitFor();
  await page.getByRole("table", { name: "Traces", exact: true }).waitFor();
  assert.equal(await cell(page, "Traces", "order-6", "Data"), '{"step":"packed"}');
});

test("the system page knows its node", async () => {
  await dash.go("system");
  await page.getByText("Single node").waitFor();
  const health = await (await fetch(`${process.env.QUEEN_URL}/health`)).json();
  assert.equal(await figure(page, "Role").innerText(), "leader");
  assert.equal(await figure(page, "Version").innerText(), health.version);
  await page.getByRole("button", { name: "Test write" }).click();
  await page.getByText(/Test write committed in .* Tested at \d{4}-/).waitFor();
});

test("what the node did is remembered", async () => {
  await dash.go("history");
  const chart = page.getByRole("img", { name: /^Messages per second/ });
  const pushed = /pushed: [^,]+ now, [1-9]/;
  await until(dash, async () => pushed.test(await chart.getAttribute("aria-label")), "a rate of pushes");
  await page.getByRole("img", { name: /^Memory\. resident: \d/ }).waitFor();
  await page.getByRole("link", { name: "7 days" }).click();
  await until(dash, async () => pushed.test(await chart.getAttribute("aria-label")), "the same of a week");
});

test("charts open with the recorded history", async () => {
  // With the clock paused the page takes no second live sample, so any rate comes from the history.
  await dash.go("");
  await page.clock.pauseAt((await page.evaluate(() => Date.now())) + 60_000);
  // Earlier tests moved the clock ahead, and a line is not drawn across a long gap.
  await page.clock.setSystemTime(Date.now());
  await page.reload();
  await page.getByRole("img", { name: /^Messages per second\. pushed: [^,]+ now, [1-9]/ }).waitFor();
  await page.getByRole("img", { name: /^Delivery latency\. average: [^,]+ now, \d/ }).waitFor();
  // A single live sample draws no line segment.
  const backlog = page.getByRole("img", { name: /^Backlog\./ }).locator("path.line[d*=L]");
  await backlog.waitFor({ state: "attached" });
  await dash.go("queues", "flights");
  await page.getByRole("heading", { name: "flights", level: 1 }).waitFor();
  await backlog.waitFor({ state: "attached" });
  await dash.go("system");
  await page.getByRole("img", { name: /^Memory\./ }).locator("path.line[d*=L]").waitFor({ state: "attached" });
  await page.clock.resume();
});

test("usage shows what holds a queue's disk, and the command that frees it", async () => {
  await dash.go("usage");
  const rows = page.getByRole("table", { name: "Usage" }).getByRole("row").filter({ hasText: "flights" });
  await rows.locator("code", { hasText: /^queen .*flights/ }).first().waitFor();
  await page.getByText("Disk full in").waitFor();
});

test("what went through each queue is remembered", async () => {
  await dash.go("workload");
  const pushed = async () => Number((await cell(page, "Workload", "flights", "Pushed")).replaceAll(",", ""));
  await page.getByRole("table", { name: "Workload" }).waitFor();
  await until(dash, async () => (await pushed()) === known.messages, "all that was pushed");
  await page.getByRole("link", { name: "namespace" }).click();
  // A queue without one of its own has the first part of its name.
  await page.getByRole("cell", { name: /^shop *1 queue$/ }).waitFor();
  await dash.go("queues", "flights");
  const chart = page.getByRole("img", { name: /^Messages per second/ });
  const flown = /pushed: [^,]+ now, [1-9]/;
  await until(dash, async () => flown.test(await chart.getAttribute("aria-label")), "the pushes of one queue");
});

test("the overview calls the messages that no group waits for finished", async () => {
  await dash.go("");
  await figure(page, "Finished").getByText(/^\d/).waitFor();
  assert.equal(await figure(page, "Completed").count(), 0);
});

test("the list of queues has their states, rates and workers", async () => {
  await dash.go("queues");
  await page.getByRole("table", { name: "Queues" }).waitFor();
  const shown = (queue, column) => cell(page, "Queues", queue, column);
  const isWorking = async () => {
    await push([{ queue: "steady", partition: "p", payload: 1 }]);
    await ack("g", await take("only", "steady", "g", "p"), "completed");
    if ((await page.getByRole("link", { name: "steady" }).count()) === 0) return false;
    return /^working/.test(await shown("steady", "State")) && (await shown("steady", "Workers")) === "1";
  };
  await until(dash, isWorking, "a working queue");
  for (const column of ["Rate in", "Rate out"]) assert.match(await shown("steady", column), /^(<?0\.[1-9]|[1-9].*)\/s$/);
  assert.equal(await shown("audit", "State"), "no consumer group");
});

test("the trend of steady traffic does not drop in a step that has only begun", async (t) => {
  const route = /\/analytics\/workload/;
  await page.route(route, async (request) => {
    const json = await (await request.fetch()).json();
    for (const row of json.rows) row.series.pop = json.buckets.map((_, at) => (at === 0 || at === json.buckets.length - 1 ? 720 : 3600));
    await request.fulfill({ json });
  });
  t.after(() => page.unroute(route));
  await page.clock.setSystemTime(Date.now());
  await dash.go("workload", "queue", "six-hours");
  const line = await page.getByRole("img", { name: "Delivered from flights" }).locator("path.line").getAttribute("d");
  assert.deepEqual([...new Set(line.split("L").map((corner) => corner.split(" ")[1]))], ["0.00"]);
});

const MINUTE_MS = 60_000;
/** The number of separate lines for the pushes. */
const strokes = async () => {
  const line = page.getByRole("img", { name: /^Messages per second\. pushed: 7 now/ }).locator("path.line-0");
  return (await line.getAttribute("d")).match(/M/g).length;
};

/** Steps of steady traffic for 30 minutes, from a node that was down for three minutes, and started ten minutes ago. */
function withOutage({ bucketMinutes, timeRange }) {
  const now = Math.floor(Date.parse(timeRange.to) / MINUTE_MS);
  const minutes = Array.from({ length: 30 }, (_, ago) => now - ago).filter((minute) => minute >= now - 10 || minute < now - 13);
  const starts = new Set(minutes.map((minute) => new Date((minute - (minute % bucketMinutes)) * MINUTE_MS).toISOString()));
  return [...starts].map((at) => ({ timestamp: at, bucket: at, pushPerSecond: 7, popPerSecond: 7, ackPerSecond: 7, avgLagMs: null }));
}

for (const place of [["history"], ["queues", "audit"]]) {
  test(`counts: three minutes without the node are a gap in ${place.join("/")}`, async (t) => {
    t.after(() => page.unrouteAll({ behavior: "ignoreErrors" }));
    await page.route(/analytics\/(worker-metrics|queue-ops)/, async (route) => {
      const json = await (await route.fetch()).json();
      await route.fulfill({ json: { ...json, timeSeries: withOutage(json), series: withOutage(json) } });
    });
    const started = new Date(Date.now() - 10 * MINUTE_MS).toISOString();
    await page.route(/analytics\/backlog/, (route) => route.fulfill({ json: { series: [{ bucket: started, backlog: 0 }] } }));
    // Earlier tests moved the clock ahead. A request arrives a little after the time that the page has read.
    await page.clock.setSystemTime(Date.now() - 1000);
    await dash.go(...place);
    assert.equal(await strokes(), 2);
  });
}

test("counts: lists show the class and message of a Python exception", async () => {
  const traceback = (error) => `Traceback (most recent call last):\n  File "/app/tasks.py", line 7, in charge\n    pay(order)\n${error}\n`;
  const chained = `${traceback("KeyError: 'card'")}\nDuring handling of the above exception, another exception occurred:\n\n`;
  await api("POST", "api/v1/configure", { queue: "python", options: { retryDelay: 3_600_000, retryDelayMax: 3_600_000 } });
  await push(["dead", "failing"].map((partition) => ({ queue: "python", partition, transactionId: `py-${partition}`, payload: 1 })));
  await ack("g", await take("w", "python", "g", "dead"), "dlq", chained + traceback("ValueError: no card"));
  await ack("g", await take("w", "python", "g", "failing"), "failed", traceback("TimeoutError: the bank"));
  await dash.go("job");
  await page.getByRole("button", { name: "py-dead" }).waitFor();
  assert.equal(await cell(page, "Dead letters", "py-dead", "Error"), "ValueError: no card");
  await page.getByText("TimeoutError: the bank", { exact: true }).waitFor();
});

test("nothing went wrong meanwhile", () => assert.deepEqual(dash.trouble, []));
