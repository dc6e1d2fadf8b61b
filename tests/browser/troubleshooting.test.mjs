// Finding out why messages are not moving, and fixing it: polls, lag reasons, retries, search and bulk replay.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { cell, open, until } from "./browser.mjs";
import { ack, api, pop, push, take } from "./data.mjs";

const LEADER_ROUTES = /\/resources\/(partition-lag|consumer-activity|findings|workers)/;
const HOUR_MS = 3_600_000;

let dash, page, stuck;

const range = (length) => Array.from({ length }, (_, at) => at);
const configure = (queue, options) => api("POST", "api/v1/configure", { queue, options });
const dialog = () => page.getByRole("dialog");
const press = (name, within = page) => within.getByRole("button", { name, exact: true }).click();
const rows = (name) => page.getByRole("table", { name, exact: true }).locator("tbody tr");
const letters = async (queue) => (await api("GET", `api/v1/dlq?queue=${queue}`)).total;

/** Subscribes a group without a pop, so that it has never polled. */
const subscribe = (queue, consumerGroup, partitions) =>
  api("POST", "api/v1/transaction", {
    positions: partitions.map((partition) => ({ queue, partition, consumerGroup, subscriptionMode: "all", offset: 0 })),
  });

/** Dead-letters the next `count` messages of a group. */
async function fail(queue, group, count) {
  for (let left = count; left > 0; left -= 1) {
    const [message] = (await pop(queue, group, { batch: 1, partitions: 1 })).messages;
    await ack(group, message, "dlq", "broken");
  }
}

/** Lets three leases expire. The fourth delivery marks the partition as stuck. */
async function getStuck() {
  await push([{ queue: "poison", partition: "p", payload: 1 }]);
  for (const leaseSeconds of [1, 1, 1, 3600]) await pop("poison", "crashing", { wait: true, leaseSeconds });
}

/** Sends matching requests to the node with `parameter=1`, and holds the second one until `release()`. */
async function oneAtATime(pattern, parameter) {
  let release;
  let reached;
  const released = new Promise((resolve) => (release = resolve));
  const held = new Promise((resolve) => (reached = resolve));
  let sent = 0;
  await page.route(pattern, async (route) => {
    const url = new URL(route.request().url());
    url.searchParams.set(parameter, "1");
    sent += 1;
    if (sent === 2) {
      reached();
      await released;
    }
    await route.continue({ url: url.href });
  });
  return { held, release };
}

before(async () => {
  // The leases expire while the other tests run.
  stuck = getStuck();
  const expected = (from, text) => LEADER_ROUTES.test(from) || (from.includes("/dlq/replay") && text.includes("409"));
  dash = await open({ expected });
  page = dash.page;
});

after(() => dash?.close());

test("only a group that polls is shown as active", async () => {
  await push([{ queue: "mail", partition: "p", payload: 1 }]);
  await subscribe("mail", "absent", ["p"]);
  await pop("mail", "sender", { leaseSeconds: 3600 });
  await dash.go("consumers");
  const state = (group) => rows("Consumer groups").filter({ hasText: group }).locator("td.more .badge");
  await state("absent").getByText("not polling").waitFor();
  assert.doesNotMatch(await state("absent").getAttribute("class"), /good/);
  assert.match(await cell(page, "Consumer groups", "absent", "Last poll"), /^none in \d/);
  const isActive = async () => {
    await pop("mail", "sender");
    return (await state("sender").innerText()) === "active";
  };
  await until(dash, isActive, "an active group");
  assert.match(await cell(page, "Consumer groups", "sender", "Last poll"), /^now$| ago$/);
});

test("the retry options are saved and take effect", async () => {
  await configure("retried", {});
  await dash.go("queues", "retried");
  await page.getByText("All other options use their defaults.").waitFor();
  await press("Edit options");
  const wanted = [
    ["Retry limit", "retryLimit", 5],
    ["Retry delay", "retryDelay", HOUR_MS],
    ["Backoff multiplier", "retryBackoff", 1.5],
    ["Maximum retry delay", "retryDelayMax", 2 * HOUR_MS],
    ["Jitter", "retryJitter", 0.25],
    ["Delivery limit", "maxDeliveries", 10],
  ];
  for (const [label, , value] of wanted) await dialog().getByLabel(label, { exact: true }).fill(String(value));
  await press("Save", dialog());
  await page.getByText("3,600,000 ms").waitFor();
  const { options } = await api("GET", "api/v1/resources/queues/retried");
  for (const [, name, value] of wanted) assert.equal(options[name], value, name);
});

test("a lagging partition shows the server's reason", async () => {
  await configure("later", { delayedProcessing: 3600 });
  await push(["retried", "later"].map((queue) => ({ queue, partition: "p", payload: 1 })));
  await ack("failing", (await pop("retried", "failing")).messages[0], "failed", "try again");
  await pop("later", "early");
  const reasons = [
    ["sender", /^leased · ends in \d/],
    ["failing", /^in backoff · ends in \d/],
    ["early", /^delayed · ends in \d/],
    ["absent", /^not polling/],
  ];
  for (const [group, reason] of reasons) {
    const answered = page.waitForResponse((response) => response.url().includes(`lag?consumerGroup=${group}`));
    await dash.go("consumers", group);
    const [{ explanation }] = (await (await answered).json()).partitions;
    await rows("Lagging partitions").getByText(explanation.split(/ (until|since) /)[0]).waitFor();
    assert.match(await cell(page, "Lagging partitions", "p", "Why is it not moving?"), reason);
  }
});

test("lagging partitions can be expanded and filtered", async () => {
  const partitions = range(12).map((at) => `part-${at}`);
  await push(partitions.map((partition) => ({ queue: "wide", partition, payload: 1 })));
  await subscribe("wide", "slow", partitions);
  await dash.go("queues", "wide");
  await rows("Lagging partitions").first().waitFor();
  assert.equal(await rows("Lagging partitions").count(), 10);
  await press("Show more");
  await rows("Lagging partitions").nth(11).waitFor();
  await page.getByLabel("Exact partition name").fill("part-7");
  await press("Filter");
  await rows("Lagging partitions").nth(1).waitFor({ state: "detached" });
  assert.equal(await cell(page, "Lagging partitions", "part-7", "Group"), "slow");
});

test("groups are listed when the leader's routes fail", async () => {
  for (const place of [["consumers"], ["queues", "mail"]]) {
    await page.route(LEADER_ROUTES, (route) => route.fulfill({ status: 503, json: { error: "no leader" } }));
    await dash.go(...place);
    await page.getByText("no leader").first().waitFor();
    await rows("Consumer groups").first().waitFor();
    assert.equal(await cell(page, "Consumer groups", "sender", "State"), "unknown");
    assert.equal(await cell(page, "Consumer groups", "sender", "Lag"), "1");
    await page.unroute(LEADER_ROUTES);
  }
});

test("messages are found by transaction ID and by payload text", async () => {
  const item = (at) => ({ transactionId: `tx-${at}`, payload: { note: at < 55 ? `Needle ${at}` : "hay" } });
  await push(range(60).map((at) => ({ queue: "haystack", partition: `p${at % 3}`, ...item(at) })));
  await dash.go("messages", "haystack");
  await page.getByLabel("Transaction ID").fill("tx-7");
  await press("Search");
  await page.getByText("Search complete: 1 match,").waitFor();
  assert.ok(await page.getByLabel("State").isDisabled());
  await press("tx-7");
  await dialog().getByText('"note": "Needle 7"').waitFor();
  await dialog().getByText("No consumer group reads this partition.").waitFor();
  await page.keyboard.press("Escape");

  await page.getByLabel("Transaction ID").fill("");
  await page.getByLabel("Payload contains").fill("nEEDLE");
  await press("Search");
  await page.getByText(/^Paused: 50 matches, \d+ of 60 messages scanned/).waitFor();
  await press("Continue");
  await page.getByText("Search complete: 55 matches, 60 messages scanned.").waitFor();
  assert.equal(await rows("Search results").count(), 55);

  await page.getByLabel("Payload contains").fill("straw");
  await press("Search");
  await page.getByText("No messages match.").waitFor();
  await page.getByLabel("Payload contains").fill("");
  await press("Search");
  await rows("Messages").first().waitFor();
});

test("a search is stopped, and continues where it stopped", async () => {
  const { held, release } = await oneAtATime(/\/messages\/search/, "limit");
  await page.getByLabel("Payload contains").fill("hay");
  await press("Search");
  await held;
  await press("Stop");
  await page.getByText(/^Stopped: 1 match, \d+ of 60 messages scanned/).waitFor();
  release();
  await press("Continue");
  await page.getByText("Search complete: 5 matches, 60 messages scanned.").waitFor();
  await page.unrouteAll();
});

test("a bulk replay is counted first, and takes only what matches the filter", async () => {
  await push(range(6).map((at) => ({ queue: "invoices", partition: `p${at % 2}`, payload: at })));
  await fail("invoices", "billing", 6);
  await fail("invoices", "archive", 6);
  await dash.go("dead-letters", "invoices");
  await page.getByLabel("Consumer group").fill("billing");
  await page.getByLabel("Partition").fill("p0");
  for (const [label, time] of [
    ["Failed before", "2020-01-01T00:00"],
    ["Failed from", "2999-01-01T00:00"],
  ]) {
    await press("Search");
    await page.getByText("3 dead letters", { exact: true }).waitFor();
    await page.getByLabel(label).fill(time);
    await press("Search");
    await page.getByText("No dead letters found.").waitFor();
    await page.getByLabel(label).fill("");
  }
  await page.getByLabel("Failed from").fill("2020-01-01T00:00");
  await press("Search");
  await press("Replay matching");
  await dialog().getByText("Dry run: 3 dead letters will be replayed.").waitFor();
  assert.equal(await letters("invoices"), 12);

  // A failure after the dry run is not part of what was confirmed.
  await push([{ queue: "invoices", partition: "p0", payload: "late" }]);
  await fail("invoices", "billing", 1);
  await fail("invoices", "archive", 1);
  await dialog().getByLabel("Deliver to").selectOption("failed");
  await press("Replay", dialog());
  await page.locator("#notices").getByText("Replayed 3 of 3 dead letters.").waitFor();
  assert.equal(await letters("invoices"), 11);
  const received = async (group) =>
    (await pop("invoices", group, { batch: 10 }))?.messages.map(({ data }) => data) ?? [];
  assert.deepEqual([await received("billing"), await received("archive")], [[0, 2, 4], []]);
});

test("a bulk delete takes only what matches the filter", async () => {
  await page.getByText("1 dead letter", { exact: true }).waitFor();
  await press("Delete matching");
  await press("Delete", dialog());
  await page.getByText("Deleted 1 dead letter from invoices.").waitFor();
  assert.equal(await letters("invoices"), 10);
});

test("a bulk replay shows its progress, stops and continues", async () => {
  await push(range(4).map((at) => ({ queue: "parcels", payload: at })));
  await fail("parcels", "sorting", 4);
  await dash.go("dead-letters", "parcels");
  await page.getByText("4 dead letters", { exact: true }).waitFor();
  const { held, release } = await oneAtATime(/\/dlq\/replay.*max=/, "max");
  await press("Replay matching");
  await press("Replay", dialog());
  await held;
  await dialog().getByText("Replayed 1 of 4 dead letters.").waitFor();
  assert.equal(await dialog().getByRole("progressbar").evaluate((bar) => bar.position), 0.25);
  await press("Stop", dialog());
  release();
  await dialog().getByText("Stopped with 2 remaining.").waitFor();
  assert.equal(await letters("parcels"), 2);
  await press("Replay", dialog());
  await page.locator("#notices").getByText("Replayed 4 of 4 dead letters.").waitFor();
  assert.equal(await letters("parcels"), 0);
  await page.unrouteAll();
});

test("a bulk replay that the server rejects shows the reason", async () => {
  await fail("parcels", "sorting", 1);
  await api("DELETE", "api/v1/consumer-groups/sorting/queues/parcels");
  await press("Search");
  await press("Replay matching");
  await dialog().getByLabel("Deliver to").selectOption("failed");
  await press("Replay", dialog());
  await dialog().locator(".missing", { hasText: "dead letter" }).waitFor();
  assert.equal(await letters("parcels"), 1);
  await page.keyboard.press("Escape");
});

test("the overview reports a stuck partition, and its queue shows the redeliveries", async () => {
  await stuck;
  await dash.go("");
  await page.getByText("3 leases expired at offset 0 without an ack.").waitFor();
  await page.getByRole("link", { name: 'Partition "p" of group "crashing" of queue "poison" is stuck.' }).click();
  await rows("Lagging partitions").getByText("3 redeliveries").waitFor();
});

test("only an envelope is decoded as a Kafka record", async () => {
  const decode = (payloads) =>
    page.evaluate(async (all) => {
      const envelope = await import("/assets/envelope.js");
      return all.map((payload) => envelope.decode(payload)?.value);
    }, payloads);
  const values = [null, "", btoa("null"), btoa("a b"), "/w=="];
  assert.deepEqual(await decode(values.map((v) => ({ k: "dS0x", v }))), [
    null,
    { encoding: "text", text: "" },
    { encoding: "json", text: "null" },
    { encoding: "text", text: "a b" },
    { encoding: "base64", text: "/w==" },
  ]);
  const changes = [{ v: "AA" }, { v: "AB==" }, { v: 7 }, { x: 1 }, { t: null }, { t: 1.5 }, { t: "1" }, { h: null }];
  changes.push({ h: [{ k: "a" }] }, { h: [["a", null]] });
  const others = [null, [], { v: null }, { k: null }, ...changes.map((change) => ({ k: "dS0x", v: null, ...change }))];
  others.push({ k: "user", v: null }, { k: "name", v: "test" });
  assert.deepEqual(await decode(others), others.map(() => undefined));
});

test("a Kafka record is decoded, and a Kafka group with members is active", async () => {
  const put = (key, value) => api("PUT", `api/v1/kv/queen-kafka/${key}`, { value, forever: true });
  const h = [{ k: "trace", v: "/wA=" }, { k: "retry", v: null }];
  const payload = { h, k: btoa("<b>u-1</b>"), t: 1790000000000, v: btoa('{"total":12345678901234567890}') };
  await push([{ queue: "clicks", partition: "0", transactionId: "click-1", payload }]);
  await subscribe("clicks", "streams", ["0"]);
  await put("qk:topiccfg:clicks", { partitions: 4 });
  await put("qk:group:streams", { protocolType: "consumer", liveMembers: 2 });
  const { groups } = await api("GET", "api/v1/resources/consumer-activity");
  assert.equal(groups.find((row) => row.consumerGroup === "streams").polling, true);

  await dash.go("queues", "clicks");
  await page.getByText("Kafka topic").waitFor();
  await rows("Consumer groups").getByText("Kafka group, 2 live members").waitFor();
  assert.equal(await cell(page, "Consumer groups", "streams", "State"), "active");
  assert.equal(await cell(page, "Consumer groups", "streams", "Lag"), "1");
  await rows("Lagging partitions").getByText("The Kafka group has live members").waitFor();

  await dash.go("messages", "clicks");
  await rows("Messages").getByText('<b>u-1</b> → {"total":12345678901234567890}').waitFor();
  await press("click-1");
  const record = dialog().locator(".record");
  assert.deepEqual((await record.locator("dd").allTextContents()).slice(0, 4), [
    "<b>u-1</b>text",
    '{\n  "total": 12345678901234567890\n}JSON',
    "/wA=base64",
    "null",
  ]);
  assert.equal(await record.locator("time").getAttribute("title"), "2026-09-21 16:13:20.000 GMT+2");
  await record.getByText("Stored envelope").click();
  assert.deepEqual(JSON.parse(await record.locator("details pre").innerText()), payload);
  await page.keyboard.press("Escape");
});

/** Opens a page anew while the node's answer to a route is replaced. */
async function withAnswer(t, route, answer, ...place) {
  await page.route(route, (request) => request.fulfill(answer));
  t.after(() => page.unroute(route));
  await dash.go("traces");
  await dash.go(...place);
}

const FINDINGS = /\/resources\/findings/;
const WORKERS = /\/resources\/workers/;
const REPORT = { findings: [], total: 0, complete: true, limited: false, workersKnown: true, statsAge: 0 };
const headline = (name) => page.getByRole("heading", { name, level: 1, exact: true }).waitFor();

function finding(code, severity, more) {
  const scope = { queue: null, consumerGroup: null, key: null, partition: null, nodeId: null };
  return { code, severity, firing: false, cause: `<i>${code}</i>`, effect: "Jobs wait.", nextStep: "Look.", command: null, ...scope, ...more };
}

test("findings: the overview lists them in the broker's order, with severity, link and command", async (t) => {
  const place = { queue: "q", consumerGroup: "g" };
  const findings = [
    finding("disk_full", "critical", { command: "queen usage" }),
    finding("no_worker", "warning", place),
    finding("failing_key", "warning", { ...place, key: "a/b" }),
    finding("held_partition", "warning", { ...place, partition: "p" }),
    finding("dead_letters", "warning", { queue: "q" }),
    finding("no_group", "info", { queue: "q" }),
    finding("shared_logs", "info"),
  ];
  await withAnswer(t, FINDINGS, { json: { ...REPORT, findings, total: findings.length } }, "");
  await headline("Critical issue detected");
  const items = page.locator("ul.attention > li");
  const shown = await items.evaluateAll((all) => all.map((item) => [item.dataset.code, item.firstChild.textContent, item.querySelector("a").hash]));
  assert.deepEqual(shown, [
    ["disk_full", "Critical", "#/usage"],
    ["no_worker", "Warning", "#/consumers/g"],
    ["failing_key", "Warning", "#/key/q/a%2Fb"],
    ["held_partition", "Warning", "#/partitions/q/p"],
    ["dead_letters", "Warning", "#/dead-letters/q"],
    ["no_group", "Note", "#/queues/q"],
    ["shared_logs", "Note", "#/system"],
  ]);
  assert.match(await items.first().innerText(), /<i>disk_full<\/i>\s+Jobs wait\.\s+Next step: Look\.\s+queen usage/);
});

const HEADLINES = {
  "a note is no issue": [{ json: { ...REPORT, findings: [finding("shared_logs", "info")], total: 1 } }, "No issues detected", "<i>shared_logs</i>"],
  "an incomplete report": [{ json: { ...REPORT, complete: false, incompleteReason: "The leader is busy." } }, "Status unknown", "The leader is busy."],
  "a failed request": [{ status: 503, json: { error: "Overloaded." } }, "Status unknown", "Overloaded."],
};

for (const [name, [answer, title, text]] of Object.entries(HEADLINES)) {
  test(`findings: ${name}`, async (t) => {
    await withAnswer(t, FINDINGS, answer, "");
    await page.getByText(text).waitFor();
    await headline(title);
  });
}

test("workers: a busy one is listed with its job, and its group is not called absent", async () => {
  await api("PUT", "api/v1/limits/renders", { perKey: { separator: "/" } });
  await push(["acme/1", "globex/1"].map((partition) => ({ queue: "renders", partition, transactionId: partition, payload: 1 })));
  await subscribe("renders", "rendering", ["acme/1", "globex/1"]);
  await take("<b>render-1</b>", "renders", "rendering", "acme/1");
  await dash.go("consumers", "rendering");
  await rows("Workers").waitFor();
  assert.equal(await cell(page, "Workers", "<b>render-1</b>", "State"), "busy");
  assert.match(await cell(page, "Workers", "render-1", "Last contact"), /^now$| ago$/);
  assert.match(await cell(page, "Workers", "render-1", "Running jobs"), /^Customer key acme, acme\/1, started (now|.* ago)$/);
  // A group counts as polling for 30 seconds after its last pop.
  await new Promise((done) => setTimeout(done, 31_000));
  await until(dash, async () => (await cell(page, "Consumer groups", "rendering", "State")) === "busy", "a busy group");
  assert.match(await cell(page, "Consumer groups", "rendering", "Workers"), /^1\s+1 job running$/);
  await until(dash, async () => (await rows("Lagging partitions").getByText("workers busy", { exact: true }).count()) === 1, "the reason");
  assert.equal(await page.getByText("not polling").count(), 0);
  await dash.go("job", "globex/1");
  await page.getByRole("table", { name: "Consumer groups" }).getByText(/busy.*acme/).waitFor();
});

test("workers: one of 2,000 is found", async () => {
  await push([{ queue: "crowded", partition: "long", payload: 1 }]);
  await take("worker-hung", "crowded", "crowd", "long");
  for (let at = 1; at < 2000; at += 50) {
    await Promise.all(range(Math.min(50, 2000 - at)).map((n) => take(`worker-${at + n}`, "crowded", "crowd", "long")));
  }
  await dash.go("consumers", "crowd");
  await page.getByText("Showing 20 of 2,000 workers.").waitFor();
  assert.match(await rows("Workers").first().innerText(), /^worker-hung/);
  await press("Show more workers");
  assert.equal(await rows("Workers").count(), 120);
  await dash.go("consumers");
  await page.getByLabel("Worker or customer key").fill("WORKER-1999");
  await rows("Workers").getByText("worker-1999").waitFor();
  assert.equal(await rows("Workers").count(), 1);
});

test("workers: they are unknown while a new leader learns them", async (t) => {
  await push([{ queue: "fresh", partition: "p", payload: 1 }]);
  await subscribe("fresh", "unseen", ["p"]);
  const groups = [{ queue: "fresh", consumerGroup: "unseen", liveWorkers: null, runningJobs: 0, truncated: false, workers: [] }];
  await withAnswer(t, WORKERS, { json: { known: false, groups } }, "consumers", "unseen");
  await page.getByText("Workers are unknown for 30 seconds").waitFor();
  await rows("Consumer groups").getByText(/^none in/).last().waitFor();
  assert.equal(await cell(page, "Consumer groups", "unseen", "Workers"), "unknown");
  assert.equal(await cell(page, "Consumer groups", "unseen", "State"), "unknown");
});

test("a wait that a handler asked for is not listed as a failure", async () => {
  await push([{ queue: "polite", partition: "postponed", payload: 1 }]);
  const { transactionId, partitionId, leaseId } = await take("w", "polite", "waiting", "postponed");
  await api("POST", "api/v1/ack", { consumerGroup: "waiting", transactionId, partitionId, leaseId, status: "retry", delayMs: HOUR_MS });
  await dash.go("queues", "polite");
  await rows("Lagging partitions").getByText("wait requested").waitFor();
  assert.doesNotMatch(await rows("Lagging partitions").innerText(), /unsuccessful/);
  await dash.go("job");
  await page.getByRole("link", { name: "All lagging partitions" }).waitFor();
  assert.equal(await page.getByRole("link", { name: "postponed" }).count(), 0);
});

test("a time in a consumer's error is shown as it was sent", async () => {
  const error = "the token expired at 2020-01-01T00:00:00Z";
  await configure("quoting", { retryDelay: HOUR_MS, retryDelayMax: HOUR_MS });
  await push([{ queue: "quoting", partition: "p", transactionId: "quoting-1", payload: 1 }]);
  await ack("g", await take("w", "quoting", "g", "p"), "failed", error);
  await dash.go("job", "quoting-1");
  await rows("Consumer groups").waitFor();
  assert.match(await cell(page, "Consumer groups", "g", "Details"), new RegExp(`backoff for another .*${error}`));
});

test("times are relative and stay current, with the exact one in one zone on hover", async () => {
  await push([{ queue: "timed", partition: "p", transactionId: "timed-1", payload: 1 }]);
  await take("w", "timed", "clock", "p");
  const check = async (within) => {
    await within.locator("time").first().waitFor();
    assert.doesNotMatch(await within.innerText(), /\d{4}-\d\d-\d\d|UTC/);
    for (const title of await within.locator("time").evaluateAll((all) => all.map((time) => time.title))) {
      assert.match(title, /^\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{3} GMT\+[12]$/);
    }
  };
  await dash.go("partitions", "timed", "p");
  await check(page.locator("main"));
  await dash.go("messages", "timed");
  await press("timed-1");
  await check(dialog());
  await dash.go("job", "timed-1");
  await check(page.locator(".jobs"));
  await page.clock.fastForward(48 * HOUR_MS);
  await page.locator(".jobs .facts").getByText("2 d ago").waitFor();
  await page.clock.setSystemTime(Date.now());
});

test("the page logged no errors", () => assert.deepEqual(dash.trouble, []));
