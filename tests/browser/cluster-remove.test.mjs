// Three nodes on the system page; the third is removed.

import assert from "node:assert/strict";
import { join } from "node:path";
import { after, before, test } from "node:test";

import { open } from "./browser.mjs";
import { membership } from "./members.mjs";

let dash, page;

before(async () => {
  dash = await open();
  page = dash.page;
  await dash.go("system");
});

after(() => dash?.close());

test("all three are shown", async () => {
  const rows = page.getByRole("table", { name: "Nodes" }).locator("tbody tr");
  await rows.nth(2).waitFor();
  assert.equal(await rows.count(), 3);
  assert.equal(await rows.filter({ hasText: "leader" }).count(), 1);
  assert.equal(await rows.filter({ hasText: "follower" }).count(), 2);
  await page.screenshot({ path: join(process.env.QUEEN_PICTURES, "cluster-light-desktop.png"), fullPage: true });
});

test("all hold the same", async () => {
  await page.getByRole("button", { name: "Check consistency" }).click();
  await page.getByText("All 3 nodes are consistent at entry").waitFor();
});

test("the third is removed", async () => {
  await page.getByRole("row", { name: /^3 / }).getByRole("button", { name: "Remove" }).click();
  const dialog = page.getByRole("dialog", { name: "Remove node 3 from the cluster?" });
  await dialog.getByText("Remaining voters: 1, 2. Writes will require 2 of 2 nodes.").waitFor();
  await dialog.getByRole("button", { name: "Remove node" }).click();
  await page.getByText("Removed node 3. Voters: 1, 2.").waitFor();
  assert.deepEqual((await membership()).voters, [1, 2]);
  assert.deepEqual(dash.trouble, []);
});
