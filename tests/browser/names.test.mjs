// Names and payloads that want to be markup, paths or control characters are shown as what they are.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { open } from "./browser.mjs";
import { ack, api, pop, push, timer, trace } from "./data.mjs";

const NAMES = [
  "<img src=x onerror=alert(1)>",
  '"><script>alert(1)</script>',
  "javascript:alert(1)",
  "a/b?c=1#d%2Fe&f+g h",
  "</textarea></pre><svg/onload=alert(1)>",
  "new\nline\u001b[31m\u202eback",
];

let dash, page;

before(async () => {
  for (const name of NAMES) {
    const item = { queue: name, partition: name, payload: { [name]: name } };
    await push([
      { ...item, transactionId: name },
      { ...item, transactionId: `${name} again` },
    ]);
    const {
      messages: [message],
    } = await pop(name, name, { batch: 1 });
    await ack(name, message, "dlq", name);
    await api("POST", "api/v1/kv", [{ op: "put", ns: "hostile", key: name, value: name, forever: true }]);
    await timer(name, name, name, name);
    await trace({
      transactionId: name,
      partitionId: message.partitionId,
      data: name,
      traceNames: [name],
      worker: name,
    });
  }
  dash = await open();
  page = dash.page;
});

after(() => dash?.close());

const blanks = (text) => text.replace(/\s+/g, " ").trim();

/** A text stands on the page as it is, and became no element. */
async function shows(name) {
  await page.waitForFunction(
    ([wanted]) => document.body.innerText.replace(/\s+/g, " ").includes(wanted),
    [blanks(name)],
  );
  const made = await page.evaluate(
    () => document.querySelectorAll("main img, dialog img, main script, dialog script, svg[onload]").length,
  );
  assert.equal(made, 0);
}

for (const name of NAMES) {
  test(`everywhere: ${JSON.stringify(name)}`, async () => {
    // The broker escapes control characters in its findings.
    await dash.go("");
    await shows(name.includes("\n") ? "new\\nline" : name);
    for (const place of [
      ["queues"],
      ["queues", name],
      ["consumers"],
      ["consumers", name],
      ["messages", name],
      ["dead-letters", name],
      ["timers", name],
    ]) {
      await dash.go(...place);
      await shows(name);
    }
    const look = async (...place) => {
      await dash.go(...place);
      await page.getByRole("table").last().locator("button.link").first().click();
      await page.getByRole("dialog").locator("pre").first().waitFor();
      await shows(name);
      await page.keyboard.press("Escape");
    };
    await look("messages", name, name);
    await page.getByLabel("Payload contains").fill(name.replace(/^"/, "").slice(0, 3));
    await page.keyboard.press("Enter");
    await page.getByRole("table", { name: "Search results" }).waitFor();
    await shows(`${name} again`);
    await look("dead-letters", name);
    await look("timers", name);
    await dash.go("keys");
    await page.getByRole("button", { name: "hostile" }).click();
    await shows(name);
    await dash.go("traces");
    await page
      .locator("button.link", { hasText: blanks(name).slice(0, 8) })
      .first()
      .click();
    await shows(name);
  });
}

test("headers are shown as text, and a copy of the message keeps them", async () => {
  const headers = { markup: NAMES[0], script: NAMES[1] };
  await push([{ queue: "with-headers", payload: 1, headers }]);
  const { messages } = await pop("with-headers", "g");
  await ack("g", messages[0], "dlq", "failed");
  for (const place of [["dead-letters", "with-headers"], ["messages", "with-headers", "Default"]]) {
    await page.keyboard.press("Escape");
    await dash.go(...place);
    await page.getByRole("table").last().locator("button.link").first().click();
    await shows(`Headers markup ${NAMES[0]} script ${NAMES[1]}`);
  }
  await page.getByRole("button", { name: "Push a copy" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Push", exact: true }).click();
  await shows("Stored in Default at offset 1");
  assert.deepEqual((await pop("with-headers", "g")).messages[0].headers, headers);
});

test("no script ran and nothing left the node", () => assert.deepEqual(dash.trouble, []));
