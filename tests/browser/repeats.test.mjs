// An action whose response is lost says so, and is safe to repeat.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { open } from "./browser.mjs";
import { ack, api, pop, push } from "./data.mjs";

const HOLD = { retryLimit: 0, onRetriesExhausted: "hold" };

let dash, page, dialog;

before(async () => {
  dash = await open({ expected: (_, text) => /ERR_FAILED|status of (404|409)/.test(text) });
  page = dash.page;
  dialog = page.getByRole("dialog");
});

after(() => dash?.close());

const press = (name, within = page) => within.getByRole("button", { name, exact: true }).first().click();
const configure = (queue, options) => api("POST", "api/v1/configure", { queue, options });
const next = async (queue) => (await pop(queue, "billing", { batch: 1, partitions: 1 }))?.messages[0];
const end = async (queue, status) => ack("billing", await next(queue), status, "declined");
const total = async (path) => (await api("GET", `api/v1/${path}`)).total;

/** Presses a button of the dialog. Its request reaches the node, and the response is lost. */
async function pressInVain(name, pattern) {
  const lose = async (route) => {
    await route.fetch();
    await route.abort();
  };
  await page.route(pattern, lose, { times: 1 });
  await press(name, dialog);
  await dialog.getByText("The outcome is unknown").waitFor();
}

async function hold(queue) {
  await configure(queue, HOLD);
  await api("PUT", `api/v1/limits/${queue}`, { perKey: { separator: "/" } });
  await push([{ queue, partition: "acme/1", transactionId: queue, payload: 1 }]);
  await end(queue, "failed");
}

for (const dedupWindowSeconds of [3600, 0]) {
  test(`a repeated push stores one message, with a deduplication window of ${dedupWindowSeconds} s`, async () => {
    const queue = `pushed-${dedupWindowSeconds}`;
    await configure(queue, { dedupWindowSeconds });
    await dash.go("queues", queue);
    await press("Push message");
    await pressInVain("Push", "**/api/v1/push");
    await press("Push", dialog);
    await dialog.getByText("Stored in Default at offset 0.").waitFor();
    assert.equal(await total(`messages?queue=${queue}`), 1);
    // After a response, the same values are another message.
    await press("Push", dialog);
    await dialog.getByText("Stored in Default at offset 1.").waitFor();
  });
}

test("a repeated replay counts the dead letters of its first attempt", async () => {
  await push([1, 2, 3].map((payload) => ({ queue: "dead", payload })));
  for (let count = 0; count < 3; count += 1) await end("dead", "dlq");
  await dash.go("dead-letters", "dead");
  await press("Replay matching");
  await dialog.getByText("3 dead letters will be replayed").waitFor();
  await pressInVain("Replay", "**/api/v1/dlq/replay?*");
  await end("dead", "dlq");
  await press("Replay", dialog);
  await page.getByText("Replayed 3 of 3 dead letters.").waitFor();
  assert.equal(await total("dlq?queue=dead"), 1);
});

test("a repeated Retry now uses no second attempt", async () => {
  await hold("one");
  await dash.go("job", "one");
  await press("Retry now");
  await pressInVain("Retry now", "**/api/v1/unblock");
  await end("one", "failed");
  await press("Retry now", dialog);
  await dialog.getByText("The earlier attempt has probably taken effect.").waitFor();
  assert.equal(await next("one"), undefined);
});

test("neither does a second click in a list that has not been refreshed", async () => {
  await hold("twice");
  await dash.go("partitions", "twice", "acme/1");
  await page.getByRole("button", { name: "Retry now" }).waitFor();
  const stalled = [];
  await page.route("**/resources/partition-lag*", (route) => stalled.push(route));
  await press("Retry now");
  await page.getByText("Retrying offset 0").waitFor();
  await end("twice", "failed");
  await press("Retry now");
  await page.getByText("has run and failed again").waitFor();
  assert.equal(await next("twice"), undefined);
  await page.unroute("**/resources/partition-lag*");
});

test("nor a repeated Retry all", async () => {
  await hold("all");
  await dash.go("key", "all", "acme");
  await press("Retry all");
  await pressInVain("Retry all", "**/api/v1/unblock");
  await end("all", "failed");
  await press("Retry all", dialog);
  await page.getByText("Nothing more of customer key acme of all was waiting").waitFor();
  assert.equal(await next("all"), undefined);
  assert.deepEqual(dash.trouble, []);
});
