// One of three nodes is down. This file runs against the leader and against the follower: both must show the same.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { open, until } from "./browser.mjs";

let dash;

before(async () => {
  dash = await open();
});

after(() => dash?.close());

const shown = (text) => until(dash, async () => (await dash.page.getByText(text).count()) > 0, text);

test("the overview reports the missing node", async () => {
  await shown("1 of 3 nodes is unreachable");
  assert.equal(await dash.page.locator("h1").innerText(), "Critical issue detected");
});

test("the system page warns and marks the node", async () => {
  await dash.go("system");
  await shown("2 of 3 voters reachable. One more failure will stop all writes.");
  await dash.page.getByRole("row", { name: /^3 / }).getByText("unreachable", { exact: true }).waitFor();
  assert.deepEqual(dash.trouble, []);
});

test("the system page shows the disks and clocks of the live nodes", async () => {
  await dash.go("system");
  for (const name of [/^1 /, /^2 /]) {
    await dash.page.getByRole("row", { name }).filter({ hasText: /\d+%.* free.*under 1 s/s }).waitFor();
  }
});
