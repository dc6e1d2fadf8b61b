// One customer has trouble while another has 1,500 older orders under a rate limit. Each event is found and resolved twice: in the
// browser, starting from the overview, and with the command line, starting from `queen keys`.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { after, before, test } from "node:test";

import { cell, figure, open, until } from "./browser.mjs";
import { ack, api, push } from "./data.mjs";

const GLOBEX = { ratePerSecond: 0.001, burst: 1 };
const ERROR = "card declined";

let dash, page;

const queen = (...words) => execFileSync(process.env.QUEEN_PROGRAM, words, { encoding: "utf8", stdio: "pipe" });
/** The first row of a table that a command prints. */
const first = (...words) => queen(...words).split("\n")[1];
const dialog = () => page.getByRole("dialog");
const press = (name, within = page) => within.getByRole("button", { name, exact: true }).click();
const confirm = async (name) => {
  await press(name);
  await press(name, dialog());
  await dialog().waitFor({ state: "detached" });
};
const orders = (key, count, partitions = count) =>
  Array.from({ length: count }, (_, n) => ({ queue: "orders", partition: `${key}/order-${n % partitions}`, payload: n }));
const pop = async (batch = 1000) => {
  const found = await api("GET", `api/v1/pop/queue/orders?consumerGroup=billing&subscriptionMode=all&batch=${batch}&partitions=64`);
  return found?.messages ?? [];
};
const refused = async (items) => (await api("POST", "api/v1/push", { items }, { status: 429 })).code;
const limit = (keys) => api("PUT", "api/v1/limits/orders", { perKey: { separator: "/" }, keys: { globex: GLOBEX, ...keys } });

/** Completes all that can be delivered, and returns its number. */
async function work() {
  let done = 0;
  for (let messages = await pop(); messages.length > 0; messages = await pop()) {
    for (const message of messages) await ack("billing", message, "completed");
    done += messages.length;
  }
  return done;
}

/** Follows a finding of the overview. */
async function follow(finding) {
  await dash.go("queues");
  await dash.go("");
  await page.getByRole("link", { name: finding }).first().click();
  await page.getByRole("heading", { name: "acme", exact: true }).waitFor();
}

/** Runs an event once for each way to resolve it. */
function event(name, { begin, browser, commands, check }) {
  for (const [way, resolve] of Object.entries({ browser, commands })) {
    test(`${name}: ${way}`, async () => {
      await begin();
      await resolve();
      await check();
    });
  }
}

before(async () => {
  await api("POST", "api/v1/configure", { queue: "orders", options: { retryLimit: 0, onRetriesExhausted: "hold" } });
  await limit();
  await push(orders("globex", 1500));
  assert.equal(await work(), 1);
  dash = await open();
  page = dash.page;
});

after(() => dash?.close());

event("a worker delays the key for an hour", {
  async begin() {
    await push(orders("acme", 60));
    const [{ transactionId, partitionId, leaseId }] = await pop(1);
    const retry = { status: "retry", delayMs: 3_600_000, delayKey: true };
    await api("POST", "api/v1/ack", { consumerGroup: "billing", transactionId, partitionId, leaseId, ...retry });
    assert.equal(await work(), 0);
  },
  async browser() {
    await dash.go("queues", "orders");
    await page.getByLabel("Customer key or exact partition name").fill("acme");
    await press("Filter");
    await page.getByRole("table", { name: "Lagging partitions" }).getByText("customer delayed").first().waitFor();
    await follow('Customer key "acme" of group "billing" of queue "orders" is delayed');
    await page.getByText("customer delayed").first().waitFor();
    await confirm("Retry all");
  },
  commands() {
    assert.match(first("keys"), /^! +orders +acme +billing +60 .* key_delayed /);
    assert.equal(queen("lag", "orders", "--key", "acme").match(/ acme\/order-/g).length, 60);
    assert.match(queen("unblock", "orders", "--group", "billing", "--key", "acme", "retry"), /1 delayed key/);
  },
  check: async () => assert.equal(await work(), 60),
});

event("eight partitions are held", {
  async begin() {
    await push(orders("acme", 8));
    for (const message of await pop()) await ack("billing", message, "failed", ERROR);
    assert.equal(await work(), 0);
  },
  async browser() {
    await dash.go("queue-keys");
    await page.getByRole("table", { name: "Customer keys" }).locator("tbody tr").first().getByText(ERROR).waitFor();
    assert.equal(await cell(page, "Customer keys", "globex", "Limit"), "0.001 per second");
    await follow(/^Partition "acme\/order-\d" of group "billing" of queue "orders" is held/);
    await page.getByText(ERROR).first().waitFor();
    await confirm("Retry all");
  },
  commands() {
    assert.match(first("keys"), /^! +orders +acme .* held .*8 partitions are held\. Last error: card declined$/);
    assert.match(first("lag"), / acme\/order-.* held /);
    assert.match(queen("unblock", "orders", "--group", "billing", "--key", "acme", "retry"), /^unblocked 8 partitions/);
  },
  check: async () => assert.equal(await work(), 8),
});

/** New partitions too, which did not exist when the key was paused. */
async function isStopped(name) {
  await push([...orders("acme", 2), ...[`acme/${name}`, "acme", "acme2/1"].map((partition) => ({ queue: "orders", partition, payload: 1 }))]);
  assert.equal(await work(), 1);
}

event("the key is paused", {
  begin() {},
  async browser() {
    await dash.go("queue-keys");
    await page.getByLabel("Customer key contains").fill("ACME");
    await press("Search");
    await page.getByRole("link", { name: "globex" }).waitFor({ state: "detached" });
    await page.getByRole("link", { name: "acme", exact: true }).click();
    await confirm("Pause");
    await isStopped("browser");
    await follow('Customer key "acme" of queue "orders" is paused');
    await page.locator(".head").getByRole("button", { name: "Resume" }).click();
    await page.getByText("Ended the pause of customer key acme of orders.").waitFor();
  },
  async commands() {
    queen("pause", "orders", "--key", "acme");
    await isStopped("commands");
    assert.match(first("keys", "--key", "acme", "orders"), / acme +billing +4 .* paused /);
    assert.match(first("pauses"), /\(key acme\)/);
    queen("resume", "orders", "--key", "acme");
  },
  check: async () => assert.equal(await work(), 4),
});

event("a cap refuses 100 pushes", {
  async begin() {
    await limit({ acme: { maxBacklog: 5 } });
    await push(orders("acme", 5));
    assert.equal(await refused(orders("acme", 100, 10)), "backlog_full");
  },
  async browser() {
    await follow('Customer key "acme" of queue "orders" is at a cap');
    await figure(page, "Cap").getByText("full").waitFor();
    await press("Set cap");
    await dialog().getByLabel("maxBacklog").fill("500");
    await press("Save", dialog());
    await until(dash, async () => (await figure(page, "Cap").innerText()) === "500", "the new cap");
  },
  commands() {
    assert.match(first("keys"), /^! +orders +acme +billing +5 .* 5 .*A push was refused at/);
    queen("limits", "set", "orders", "--key", "acme", "--max-backlog", "500");
  },
  async check() {
    await push(orders("acme", 100, 10));
    assert.equal(await work(), 105);
  },
});

test("the limited key never needed attention, and kept its orders", async () => {
  const [globex] = JSON.parse(queen("keys", "orders", "--key", "globex", "--json"));
  assert.deepEqual([globex.needsAttention, globex.reason, globex.backlog], [false, "rate_limited", 1499]);
});

test("a phone shows the partition of each message", async () => {
  await page.setViewportSize({ width: 390, height: 844 });
  await dash.go("messages", "orders", "acme2/1");
  await page.getByText("orders / acme2/1").filter({ visible: true }).first().waitFor();
});

test("the page logged no errors", () => assert.deepEqual(dash.trouble, []));
