// Every page in both colours and at two widths: an accessibility check, nothing cut off, and a picture for people.

import assert from "node:assert/strict";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";

import axe from "axe-core";

import { open, until } from "./browser.mjs";
import { ack, api, flights, pop, progress, push, shop, trace } from "./data.mjs";

const PICTURES = process.env.QUEEN_PICTURES;
const SIZES = { desktop: { width: 1280, height: 900 }, phone: { width: 390, height: 844 } };
/** Looks that the charts have behind them. */
const ROUNDS = 50;

const PAGES = {
  overview: [""],
  queues: ["queues"],
  queue: ["queues", "shop.orders"],
  "large queue": ["queues", "flights"],
  partition: ["partitions", "shop.orders", "customer-2"],
  "queue keys": ["queue-keys"],
  key: ["key", "shop.orders", "customer"],
  consumers: ["consumers"],
  consumer: ["consumers", "packing"],
  jobs: ["job"],
  job: ["job", "order-1"],
  "running job": ["job", "export-7"],
  messages: ["messages", "shop.orders"],
  "dead letters with kinds": ["dead-letters", "mail"],
  "dead letters": ["dead-letters", "shop.orders"],
  keys: ["keys"],
  timers: ["timers", "reminders"],
  traces: ["traces"],
  workload: ["workload"],
  usage: ["usage"],
  history: ["history"],
  system: ["system"],
};

const DIALOGS = {
  push: [["messages"], "Push message"],
  options: [["queues", "shop.orders"], "Edit options"],
  message: [["messages", "shop.orders"], "order-2"],
  letter: [["dead-letters"], "order-1"],
  replay: [["dead-letters", "shop.orders"], "Replay matching"],
  "replay selected": [["dead-letters", "shop.orders"], "Replay selected"],
  repair: [["dead-letters", "mail"], "welcome-ada"],
  "run timer": [["timers", "reminders"], "Run now"],
  "cancel job": [["job", "order-2"], "Cancel job"],
  seek: [["consumers", "packing"], "Seek"],
  delete: [["queues", "shop.orders"], "Delete"],
};

let dash, page;

/** A load that comes and goes, between two looks of the page. */
async function work(round) {
  const size = Math.round(220 + 160 * Math.sin(round / 6) + 60 * Math.sin(round * 1.7));
  await push(
    Array.from({ length: size }, (_, n) => ({
      queue: "clicks",
      partition: `visitor-${n % 40}`,
      payload: { round, n },
    })),
  );
  const taken = await pop("clicks", "counting", {
    batch: Math.round(size * (round % 17 < 6 ? 0.6 : 1.2)),
    partitions: 64,
  });
  const done = taken?.messages.filter((message, at, all) => all[at + 1]?.partitionId !== message.partitionId) ?? [];
  for (const message of done) await ack("counting", message, "completed");
}

before(async () => {
  mkdirSync(PICTURES, { recursive: true });
  await flights();
  await shop();
  const job = (transactionId, kind, payload) => ({ queue: "mail", partition: "acme/1", transactionId, headers: { kind }, payload });
  await push([job("welcome-ada", "mail.send", { tenant: "acme", too: "ada@example.com" }), job("export-7", "mail.export", { pages: 40 })]);
  const next = async () => (await pop("mail", "senders", { batch: 1, leaseSeconds: 3600 })).messages[0];
  await ack("senders", await next(), "dlq", "invalid payload for mail.send: payload.to is missing");
  await progress("mail", "senders", await next(), { page: 12, of: 40 });
  await api("PUT", "api/v1/limits/shop.orders", { perKey: { separator: "-", maxBacklog: 5 } });
  const [message] = (await api("GET", "api/v1/messages?queue=shop.orders")).messages;
  for (const step of ["paid", "packed", "sent"]) {
    await trace({
      transactionId: message.transactionId,
      partitionId: message.partitionId,
      data: { step },
      traceNames: ["parcel-6"],
      eventType: "info",
    });
  }
  dash = await open({ bypassCSP: true });
  page = dash.page;
  for (let round = 0; round < ROUNDS; round += 1) {
    await work(round);
    await dash.round();
  }
});

after(() => dash?.close());

const settled = () =>
  until(dash, async () => (await page.locator("[aria-busy=true]").count()) === 0, "a page that is ready");

async function check(name) {
  const serious = await page.evaluate(async (source) => {
    if (!window.axe) window.eval(source);
    const { violations } = await window.axe.run(document, { resultTypes: ["violations"] });
    return violations
      .filter(({ impact }) => impact === "serious" || impact === "critical")
      .map(
        ({ id, nodes }) =>
          `${id}: ${nodes
            .slice(0, 3)
            .map((node) => `${node.html.slice(0, 160)} ${node.failureSummary}`)
            .join(" | ")}`,
      );
  }, axe.source);
  assert.deepEqual(serious, [], name);
}

for (const colorScheme of ["light", "dark"]) {
  for (const [size, viewport] of Object.entries(SIZES)) {
    // The standard suite checks each color scheme and each size once. The slow one checks all combinations.
    if (!process.env.QUEEN_TEST_SLOW && (colorScheme === "dark") !== (size === "phone")) continue;
    test(`${colorScheme}, ${size}`, async (t) => {
      await page.setViewportSize(viewport);
      await page.emulateMedia({ colorScheme });
      const look = async (name) => {
        await page.screenshot({
          path: join(PICTURES, `${name.replaceAll(" ", "-")}-${colorScheme}-${size}.png`),
          fullPage: !name.startsWith("dialog"),
        });
        const over = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
        assert.ok(over <= 0, `${name} is ${over} pixels too wide`);
        await check(name);
      };
      for (const [name, place] of Object.entries(PAGES)) {
        await t.test(name, async () => {
          await dash.go(...place);
          await page.waitForLoadState("networkidle");
          await settled();
          if (name === "keys") await page.getByRole("button", { name: "stock" }).click();
          if (name === "keys") await page.getByRole("table", { name: "KV keys" }).waitFor();
          await look(name);
        });
      }
      for (const [name, [place, button]] of Object.entries(DIALOGS)) {
        await t.test(`dialog ${name}`, async () => {
          await dash.go(...place);
          if (name === "replay selected") await page.getByLabel("Select all on this page").check();
          await page.getByRole("button", { name: button, exact: true }).first().click();
          if (name === "repair") await page.getByRole("button", { name: "Edit payload" }).click();
          if (name === "run timer") await page.getByRole("dialog").getByText("The timer then ends.").waitFor();
          await page.getByRole("dialog").waitFor();
          await page.waitForLoadState("networkidle");
          await look(`dialog ${name}`);
          await page.keyboard.press("Escape");
        });
      }
    });
  }
}

test("the menu of a phone opens and closes", async () => {
  await page.setViewportSize(SIZES.phone);
  await dash.go("queues");
  assert.equal(await page.getByRole("link", { name: "System" }).isVisible(), false);
  await page.getByRole("button", { name: "Menu" }).click();
  await page.screenshot({ path: join(PICTURES, "menu-dark-phone.png") });
  await page.getByRole("link", { name: "System" }).click();
  await page.getByRole("heading", { name: "System", level: 1 }).waitFor();
  assert.equal(await page.getByRole("link", { name: "Timers" }).isVisible(), false);
});

test("nothing went wrong meanwhile", () => assert.deepEqual(dash.trouble, []));
