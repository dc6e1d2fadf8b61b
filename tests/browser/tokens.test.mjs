// A node with authentication: what is missing is said, and a token brings it.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { figure, open, useToken } from "./browser.mjs";
import { api, push, signed } from "./data.mjs";
import "./loading.mjs";

const token = (role) => signed({ role });

let dash, page;

before(async () => {
  await push([{ queue: "guarded", transactionId: "job-1", payload: 1 }], { token: token("write-only") });
  dash = await open({ expected: (_, text) => /status of (401|403)/.test(text) });
  page = dash.page;
});

after(() => dash?.close());

const use = (text) => useToken(page, text);

test("without a token the page says so", async () => {
  await dash.go("queues");
  await page.getByText("Not authenticated.").waitFor();
  await page.getByText("Authentication required").waitFor();
});

test("a token that may read shows everything and changes nothing", async () => {
  await use(`Bearer ${token("read-only")}`);
  await page.getByRole("link", { name: "guarded" }).click();
  await page.getByRole("button", { name: "Push message" }).click();
  await page.getByRole("dialog").getByLabel("Payload").fill("2");
  await page.getByRole("dialog").getByRole("button", { name: "Push" }).click();
  await page.getByRole("dialog").getByText("requires the read-write role").waitFor();
  await page.keyboard.press("Escape");
  assert.match(await figure(page, "Stored").innerText(), /^1\b/);
  const { total } = await api("GET", "api/v1/messages?queue=guarded", undefined, { token: token("read-only") });
  assert.equal(total, 1);
});

test("it reads a job's payload, and is told which role cancels the job", async () => {
  await dash.go("job", "job-1");
  assert.equal(await page.locator(".payload pre").innerText(), "1");
  await page.getByRole("button", { name: "Cancel job" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Cancel job" }).click();
  await page.getByRole("dialog").getByText("requires the read-write role").waitFor();
  await dash.go("queues", "guarded");
});

test("one that may write does", async () => {
  await use(token("read-write"));
  await page.getByRole("button", { name: "Push message" }).click();
  await page.getByRole("dialog").getByLabel("Payload").fill("2");
  await page.getByRole("dialog").getByRole("button", { name: "Push" }).click();
  await page.getByText("Stored in Default at offset 1.").waitFor();
  await page.keyboard.press("Escape");
  await page.getByRole("button", { name: "Delete" }).click();
  await page.getByRole("dialog").getByLabel("Type the queue name to confirm").fill("guarded");
  await page.getByRole("dialog").getByRole("button", { name: "Delete queue" }).click();
  await page.getByText("requires the admin role").waitFor();
  await page.keyboard.press("Escape");
});

test("the token stays in its tab", async () => {
  const kept = await page.evaluate(() => [sessionStorage.length, Object.keys(localStorage), document.cookie]);
  assert.deepEqual(kept, [1, [], ""]);
  assert.deepEqual(dash.trouble, []);
});
