// Finding and clearing what stops a partition: holds, pauses, and links that can be shared.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { open } from "./browser.mjs";
import { ack, api, pop, push } from "./data.mjs";

const ERROR = "card <b>declined</b>";
const CUSTOMER = "customer/42?";

let dash, page;

const dialog = () => page.getByRole("dialog");
const press = (name, within = page) => within.getByRole("button", { name, exact: true }).click();
const next = async () => (await pop("ledger", "billing", { batch: 1 }))?.messages[0];

before(async () => {
  await api("POST", "api/v1/configure", { queue: "ledger", options: { preset: "none", retryLimit: 0, onRetriesExhausted: "hold" } });
  await push([1, 2, 3].map((payload) => ({ queue: "ledger", partition: CUSTOMER, transactionId: `t${payload}`, payload })));
  await ack("billing", await next(), "failed", ERROR);
  dash = await open();
  page = dash.page;
});

after(() => dash?.close());

test("from the overview, a held partition's error is found and cleared in three clicks", async () => {
  await page.getByRole("link", { name: `Partition "${CUSTOMER}" of group "billing" of queue "ledger" is held.` }).click();
  await page.getByRole("table").getByText(ERROR, { exact: true }).waitFor();
  await press("Dead-letter");
  await press("Dead-letter", dialog());
  await page.getByRole("table").getByText(ERROR).waitFor({ state: "detached" });
  assert.equal((await api("GET", "api/v1/dlq?queue=ledger")).messages[0].errorMessage, ERROR);
  const message = await next();
  assert.equal(message.data, 2);
  await ack("billing", message, "failed", "still down");
});

test("a partition's link opens it, and a held message is retried", async () => {
  await page.reload();
  await page.getByText("still down").waitFor();
  await press("Retry now");
  await page.getByRole("button", { name: "Retry now" }).waitFor({ state: "detached" });
  assert.equal((await next()).data, 2);
  await page.reload();
  await page.getByText(/^Lease holder: 127\./).waitFor();
});

test("a search has a link, and its message shows the error and the holder", async () => {
  await page.getByRole("link", { name: "Browse messages" }).click();
  await page.getByLabel("Transaction ID").fill("t2");
  await press("Search");
  await page.getByText("Search complete: 1 match,").waitFor();
  await page.reload();
  await page.getByText("Search complete: 1 match,").waitFor();
  assert.equal(await page.getByLabel("Partition").inputValue(), CUSTOMER);
  await press("t2");
  await dialog().getByText("still down").waitFor();
  await dialog().getByText(/^Lease holder: /).waitFor();
  await page.keyboard.press("Escape");
});

test("a queue is paused, reported on the overview, and resumed", async () => {
  await push([{ queue: "ledger", partition: "other", payload: 9 }]);
  await dash.go("queues", "ledger");
  await press("Pause", page.locator(".head"));
  await press("Pause", dialog());
  await page.getByRole("table", { name: "Paused" }).waitFor();
  assert.equal(await next(), undefined);
  await dash.go("");
  await page.getByRole("link", { name: 'Queue "ledger" is paused.' }).click();
  await press("Resume", page.getByRole("table", { name: "Paused" }));
  await page.getByRole("table", { name: "Paused" }).waitFor({ state: "detached" });
  assert.equal((await next()).data, 9);
});

test("the preset is chosen from a list", async () => {
  await press("Edit options");
  await dialog().getByLabel("Preset", { exact: true }).selectOption("recommended");
  await press("Save", dialog());
  await page.getByText("Saved the options for ledger.").waitFor();
  assert.equal((await api("GET", "api/v1/resources/queues/ledger")).options.maxDeliveries, 20);
});

test("the page logged no errors", () => assert.deepEqual(dash.trouble, []));

test("limits are set, explained and removed on the page of their queue", async () => {
  await push(["a/1", "a/2"].map((partition) => ({ queue: "calls", partition, payload: 1 })));
  await dash.go("queues", "calls");
  await press("Set limits");
  const limits = { perKey: { separator: "/", maxInFlight: 1 }, keys: { "<i>b": { weight: 3 } } };
  await dialog().getByLabel("Limits as JSON").fill(JSON.stringify(limits));
  await press("Save", dialog());
  await page.getByText("<i>b: weight 3").waitFor();
  assert.deepEqual(await api("GET", "api/v1/limits/calls"), limits);
  await pop("calls", "callers", { batch: 1 });
  await page.reload();
  await page.getByText("at maxInFlight", { exact: true }).waitFor();
  await press("Remove");
  await press("Remove", dialog());
  await page.getByText("<i>b: weight 3").waitFor({ state: "detached" });
  assert.deepEqual(await api("GET", "api/v1/limits/calls"), {});
});

test("a group's filter is shown as text and can be changed", async () => {
  await push([{ queue: "events", partition: "p", payload: 1 }]);
  await api("POST", "api/v1/consumer-groups/picky/subscription", { queue: "events", where: "data.kind = '<i>a'" });
  await dash.go("queues", "events");
  await page.getByText("where data.kind = '<i>a'").waitFor();
  await press("Edit filter");
  await dialog().getByLabel("Conditions").fill("data>1");
  await press("Save", dialog());
  await page.getByText("where data > 1").waitFor();
});
