// Push, browse, replay and seek with the keyboard alone.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { open } from "./browser.mjs";
import { api, shop } from "./data.mjs";

let dash, page;

before(async () => {
  await shop();
  dash = await open();
  page = dash.page;
});

after(() => dash?.close());

/** Presses Tab until the focus is on what is called so, as a screen reader would say it. */
async function reach(name) {
  for (let steps = 0; steps < 150; steps += 1) {
    await page.keyboard.press("Tab");
    const found = await page.evaluate(() => {
      const element = document.activeElement;
      const label =
        element.getAttribute("aria-label") ?? element.labels?.[0]?.firstChild.textContent ?? element.innerText;
      const box = element.getBoundingClientRect();
      return { label: label.trim(), isSeen: box.width > 0 && getComputedStyle(element).outlineStyle !== "none" };
    });
    if (found.label === name) {
      assert.ok(found.isSeen, `the focus on ${name} cannot be seen`);
      return;
    }
  }
  throw new Error(`the keyboard does not reach ${name}`);
}

const type = (text) => page.keyboard.type(text);
const press = (key) => page.keyboard.press(key);

test("push", async () => {
  await reach("Messages");
  await press("Enter");
  await page.getByRole("heading", { name: "Messages", level: 1 }).waitFor();
  await reach("Push message");
  await press("Enter");
  await reach("Queue");
  await type("typed");
  await reach("Payload");
  await press("Control+a");
  await type('{"by":"keyboard"}');
  await reach("Push");
  await press("Enter");
  await page.getByText("Stored in Default at offset 0.").waitFor();
  await press("Escape");
  const { messages } = await api("GET", "api/v1/messages?queue=typed");
  assert.deepEqual(
    messages.map((message) => message.payload),
    [{ by: "keyboard" }],
  );
});

test("browse", async () => {
  await reach("Queue");
  await type("shop.orders");
  await press("Enter");
  await page.getByRole("button", { name: "order-5" }).waitFor();
  await reach("order-5");
  await press("Enter");
  await page.getByRole("dialog", { name: "order-5" }).getByText('"order": 5').waitFor();
  await press("Escape");
  // The browser gives the focus back to what opened the dialog.
  assert.equal(await page.evaluate(() => document.activeElement.innerText), "order-5");
});

test("replay", async () => {
  await dash.go("dead-letters");
  await page.getByRole("button", { name: "order-1" }).waitFor();
  await reach("Replay");
  await press("Enter");
  await page.getByRole("dialog").waitFor();
  await reach("Replay");
  await press("Enter");
  await page.getByText("Replayed to shop.orders / customer-1").waitFor();
  assert.equal((await api("GET", "api/v1/dlq")).total, 0);
});

test("seek", async () => {
  await dash.go("consumers", "packing");
  await page.getByRole("table", { name: "Partitions", exact: true }).waitFor();
  await reach("Seek");
  await press("Enter");
  await reach("Seek to");
  await press("ArrowDown");
  await reach("Seek");
  await press("Enter");
  await page.getByText("Updated the position of packing in").waitFor();
  const [row] = await api("GET", "api/v1/consumer-groups");
  assert.equal(row.totalLag, 0);
});

test("a page that is news to the eye is news to the ear", async () => {
  await dash.go("keys");
  assert.equal(await page.evaluate(() => document.activeElement.innerText), "Key/value");
  assert.deepEqual(dash.trouble, []);
});
