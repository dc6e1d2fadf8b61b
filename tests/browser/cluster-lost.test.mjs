// Two of three nodes are gone: the last one says what that means, and refuses to make it worse.

import assert from "node:assert/strict";
import { join } from "node:path";
import { after, before, test } from "node:test";

import { open, until } from "./browser.mjs";

let dash, page;

before(async () => {
  dash = await open({ expected: (_, text) => /status of (503|504)/.test(text) });
  page = dash.page;
});

after(() => dash?.close());

test("the overview says that something is wrong", async () => {
  await until(
    dash,
    async () => /Node unavailable|Critical issue/.test(await page.locator("h1").innerText()),
    "that it does not serve",
  );
  await page.screenshot({ path: join(process.env.QUEEN_PICTURES, "lost-light-desktop.png"), fullPage: true });
});

test("the system page shows who is away, and no node is removed", async () => {
  await dash.go("system");
  const rows = page.getByRole("table", { name: "Nodes" }).locator("tbody tr");
  await until(
    dash,
    async () => (await rows.filter({ hasText: "unreachable" }).count()) === 2,
    "two nodes that do not answer",
  );
  await page.getByRole("row", { name: /^3 / }).getByRole("button", { name: "Remove" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Remove node" }).click();
  await page.getByText("The test write failed").waitFor();
  assert.deepEqual(dash.trouble, []);
});
