// A standby cluster and its source. QUEEN_URL is the standby.

import assert from "node:assert/strict";
import { test } from "node:test";

import { cell, open, until } from "./browser.mjs";

const shown = (dash, text) => until(dash, async () => (await dash.page.getByText(text, { exact: true }).count()) > 0, text);

test("the source has no notice and lists its standby", async (t) => {
  const dash = await open({ at: process.env.QUEEN_SOURCE_URL });
  t.after(() => dash.close());
  await dash.go("system");
  await shown(dash, "dublin");
  assert.match(await cell(dash.page, "Standbys", "dublin", "Entries behind"), /^\d+$/);
  assert.equal(await dash.page.locator(".role").count(), 0);
  assert.deepEqual(dash.trouble, []);
});

test("the standby shows its role on every page, and its lag", async (t) => {
  const dash = await open();
  t.after(() => dash.close());
  for (const page of ["", "queues", "consumers", "keys", "system"]) {
    await dash.go(page);
    await shown(dash, "Standby cluster.");
  }
  await shown(dash, "following");
  await shown(dash, "0 s, 0 entries");
  assert.deepEqual(dash.trouble, []);

  assert.equal((await fetch(`${process.env.QUEEN_URL}/api/v1/system/link/promote`, { method: "POST" })).status, 200);
  await shown(dash, "Promoted cluster.");
  await shown(dash, "The other cluster is fenced. Seed it again to make it a standby.");
});

test("the former source shows that it is fenced", async (t) => {
  const dash = await open({ at: process.env.QUEEN_SOURCE_URL });
  t.after(() => dash.close());
  await dash.go("system");
  await shown(dash, "Fenced cluster.");
  assert.deepEqual(dash.trouble, []);
});
