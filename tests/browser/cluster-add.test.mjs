// The third node is back, empty: it is added and made a voter.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { open, until } from "./browser.mjs";
import { membership, third } from "./members.mjs";

let dash, page;

before(async () => {
  // The leader refuses a node that is still copying: the page asks again.
  dash = await open({ expected: (from, text) => from.includes("/membership/") && text.includes("409") });
  page = dash.page;
  await dash.go("system");
});

after(() => dash?.close());

test("it is added", async () => {
  await page.getByRole("button", { name: "Add node" }).click();
  const dialog = page.getByRole("dialog", { name: "Add node" });
  await dialog.getByLabel("Node ID").fill("3");
  await dialog.getByLabel("Raft address").fill(third.raft);
  await dialog.getByLabel("HTTP address").fill(third.http);
  await dialog.getByRole("button", { name: "Add" }).click();
  await page.getByText("Added node 3 as a learner.").waitFor();
  assert.deepEqual((await membership()).learners, [3]);
});

test("it votes once it has caught up", async () => {
  await until(dash, async () => (await page.getByRole("button", { name: "Promote" }).count()) > 0, "the learner");
  await page.getByRole("button", { name: "Promote" }).click();
  const dialog = page.getByRole("dialog", { name: "Promote node 3 to voter?" });
  // The notice goes by itself: it is waited for from before the first click on.
  const told = page.getByText("Promoted node 3. Voters: 1, 2, 3.").waitFor();
  // While an answer is awaited the button is off; on again, the leader has refused.
  const asks = dialog.locator("button:not([aria-disabled=true])", { hasText: "Promote" });
  await until(
    dash,
    async () => {
      if ((await dialog.count()) === 0) return true;
      if ((await asks.count()) > 0) await asks.click();
      return false;
    },
    "a node that votes",
  );
  await told;
  assert.deepEqual((await membership()).voters, [1, 2, 3]);
  assert.deepEqual(dash.trouble, []);
});
