// Each action does what it says, by what the API says afterwards.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { cell, open, url } from "./browser.mjs";
import { ack, api, pop, push, shop, timer } from "./data.mjs";
import { eventually } from "./nodes.mjs";

let dash, page;

before(async () => {
  await shop();
  const expected = (from, text) => (from.includes("/api/v1/dlq/") && /404|503/.test(text)) || (from.includes("where=") && /400/.test(text));
  dash = await open({ expected });
  page = dash.page;
});

after(() => dash?.close());

const dialog = () => page.getByRole("dialog");
const queue = (name) => api("GET", `api/v1/resources/queues/${name}`, undefined, { status: [200, 404] });
const messages = async (name) => (await api("GET", `api/v1/messages?queue=${name}`)).messages;
const letters = async (name) => (await api("GET", `api/v1/dlq?queue=${name}`)).messages;
const group = async (name, of) =>
  (await api("GET", "api/v1/consumer-groups")).find((row) => row.name === name && row.queueName === of);

test("a queue is made", async () => {
  await dash.go("queues");
  await page.getByRole("button", { name: "Create queue" }).click();
  await dialog().getByLabel("Name", { exact: true }).fill("made.here");
  await dialog().getByLabel("Preset").selectOption("none");
  await dialog().getByRole("button", { name: "Create" }).click();
  await page.getByRole("heading", { name: "made.here", level: 1 }).waitFor();
  assert.equal((await queue("made.here")).name, "made.here");
});

test("the options cannot be edited before they are loaded", async () => {
  let load;
  const held = new Promise((resolve) => {
    load = resolve;
  });
  await dash.go("queues");
  await page.route(/resources\/queues\/made\.here/, (route) => held.then(() => route.continue()));
  await dash.go("queues", "made.here");
  await page.getByRole("heading", { name: "made.here", level: 1 }).waitFor();
  const editor = page.getByRole("button", { name: "Edit options" });
  const isOffered = await editor.isVisible();
  load();
  await page.unrouteAll({ behavior: "wait" });
  assert.equal(isOffered, false);
  await editor.click();
  await dialog().waitFor();
  await page.keyboard.press("Escape");
});

test("a reset shows the default of the queue's preset", async () => {
  await api("POST", "api/v1/configure", { queue: "patient", options: { preset: "recommended", retryLimit: 9 } });
  await dash.go("queues");
  await dash.go("queues", "patient");
  await page.getByRole("button", { name: "Edit options" }).click();
  await dialog().getByRole("button", { name: "Retry limit: reset to default" }).click();
  assert.equal(await dialog().getByLabel("Retry limit", { exact: true }).inputValue(), "10");
  await dialog().getByRole("button", { name: "Save" }).click();
  await page.getByText("Saved the options for patient.").waitFor();
  assert.equal((await queue("patient")).options.retryLimit, 10);
});

test("only changed options are sent, and null for a default", async () => {
  await api("POST", "api/v1/configure", { queue: "made.here", options: { retryLimit: 9, leaseTime: 77 } });
  await dash.go("queues");
  await dash.go("queues", "made.here");
  await page.getByText("1 min 17 s").waitFor();
  await page.getByRole("button", { name: "Edit options" }).click();
  await dialog().getByLabel("Deduplication window", { exact: true }).fill("60");
  await dialog().getByLabel("Enable retention", { exact: true }).check();
  await dialog().getByRole("button", { name: "Retry limit: reset to default" }).click();
  const sent = page.waitForRequest((request) => request.url().endsWith("/configure"));
  await dialog().getByRole("button", { name: "Save" }).click();
  const body = (await sent).postDataJSON();
  assert.deepEqual(body, {
    queue: "made.here",
    options: { retryLimit: null, dedupWindowSeconds: 60, retentionEnabled: true },
  });
  await page.getByText("Saved the options for made.here.").waitFor();
  const { options } = await queue("made.here");
  assert.deepEqual(
    [options.retryLimit, options.dedupWindowSeconds, options.retentionEnabled, options.leaseTime],
    [3, 60, true, 77],
  );
});

test("a push shows the broker's verdict", async () => {
  await page.getByRole("button", { name: "Push message" }).click();
  await dialog().getByLabel("Partition", { exact: true }).fill("p");
  await dialog().getByLabel("Transaction ID", { exact: true }).fill("by-hand");
  await dialog().getByLabel("Payload", { exact: true }).fill("{ nothing");
  await dialog().getByRole("button", { name: "Push" }).click();
  await dialog().getByText("The payload is not valid JSON.").waitFor();
  await dialog().getByLabel("Payload", { exact: true }).fill('{"id": 12345678901234567890, "price": 1.50}');
  await dialog().getByRole("button", { name: "Push" }).click();
  await dialog().getByText("Stored in p at offset 0.").waitFor();
  await dialog().getByRole("button", { name: "Push" }).click();
  await dialog().getByText("Duplicate:").waitFor();
  await page.keyboard.press("Escape");
  assert.equal((await messages("made.here")).length, 1);
});

test("a copy has the same payload, to the last digit", async () => {
  await dash.go("messages", "made.here");
  await page.getByRole("button", { name: "by-hand" }).click();
  await dialog().getByRole("button", { name: "Push a copy" }).click();
  const copy = page.getByRole("dialog", { name: "Push a copy" });
  await copy.getByLabel("Partition").fill("copies");
  await copy.getByRole("button", { name: "Push" }).click();
  await copy.getByText("Stored in copies at offset 0.").waitFor();
  await page.keyboard.press("Escape");
  const text = await (await fetch(`${process.env.QUEEN_URL}/api/v1/messages?queue=made.here&partition=copies`)).text();
  assert.match(text, /"id": ?12345678901234567890/);
  assert.match(text, /"price": ?1\.50/);
});

test("a group is moved to the end, and back to a time", async () => {
  await push([1, 2, 3, 4].map((n) => ({ queue: "moves", partition: `p${n % 2}`, payload: n })));
  await pop("moves", "reader", { batch: 1, partitions: 1 });
  await pop("moves", "reader", { batch: 1, partitions: 1 });
  assert.equal((await group("reader", "moves")).totalLag, 4);
  await dash.go("consumers", "reader");
  const move = () =>
    page.getByRole("table", { name: "Consumer groups" }).getByRole("button", { name: "Seek", exact: true }).click();
  await move();
  await dialog().getByLabel("Seek to", { exact: true }).selectOption("end");
  await dialog().getByRole("button", { name: "Seek", exact: true }).click();
  await page.getByText("Updated the position of reader in 2 partitions of moves.").waitFor();
  assert.equal((await group("reader", "moves")).totalLag, 0);
  await move();
  await dialog().getByRole("button", { name: "Seek", exact: true }).click();
  await dialog().getByText("Enter a time.").waitFor();
  await dialog().getByLabel("Time", { exact: true }).fill("2020-01-01T00:00:01");
  await dialog().getByText("Up to 4 messages could run again.").waitFor();
  await dialog().getByLabel("Partition", { exact: true }).fill("p1");
  await dialog().getByRole("button", { name: "Seek", exact: true }).click();
  await page.getByText("Updated the position of reader in 1 partition of moves.").waitFor();
  assert.equal((await group("reader", "moves")).totalLag, 2);
});

test("a group is removed after a question", async () => {
  const remove = page.getByRole("table", { name: "Consumer groups" }).getByRole("button", { name: "Delete" });
  await remove.click();
  await dialog().getByText("Up to 2 messages could run again.").waitFor();
  await dialog().getByRole("button", { name: "Cancel" }).click();
  assert.ok(await group("reader", "moves"));
  await remove.click();
  await dialog().getByRole("button", { name: "Delete group" }).click();
  await page.getByText("Deleted consumer group reader from moves.").waitFor();
  assert.equal(await group("reader", "moves"), undefined);
});

test("a dead letter is replayed, once", async () => {
  await dash.go("dead-letters", "shop.orders");
  await page.getByRole("table", { name: "Dead letters" }).getByRole("button", { name: "Replay" }).click();
  await dialog().getByLabel("Partition", { exact: true }).fill("second-try");
  await dialog().getByRole("button", { name: "Replay" }).click();
  await page.getByText("Replayed to shop.orders / second-try at offset 0.").waitFor();
  await page.getByText("No dead letters found.").waitFor();
  assert.equal((await letters("shop.orders")).length, 0);
  const copies = (await messages("shop.orders")).filter((message) => message.partition === "second-try");
  assert.deepEqual(
    copies.map((message) => message.payload.order),
    [1],
  );
});

test("dead letters are removed only of a queue that was chosen", async () => {
  for (const name of ["first", "second"]) {
    await push([{ queue: name, payload: 1 }]);
    const [message] = (await pop(name, "g")).messages;
    await ack("g", message, "dlq", "broken");
  }
  await dash.go("dead-letters");
  await page.getByText("Select a queue to replay or delete all that match.").waitFor();
  assert.equal(await page.getByRole("button", { name: "Delete matching" }).count(), 0);
  await page.getByLabel("Queue").fill("first");
  await page.getByRole("button", { name: "Search" }).click();
  await page.getByRole("button", { name: "Delete matching" }).click();
  await dialog().getByRole("button", { name: "Delete" }).click();
  await page.getByText("Deleted 1 dead letter from first.").waitFor();
  assert.deepEqual([(await letters("first")).length, (await letters("second")).length], [0, 1]);
});

/** Dead-letters the messages of a new queue for each group, and opens the list. */
async function openLetters(queue, ids, groups) {
  await push(ids.map((transactionId) => ({ queue, transactionId, payload: transactionId })));
  for (const name of groups) {
    for (let left = ids.length; left > 0; left -= 1) await ack(name, (await pop(queue, name, { batch: 1 })).messages[0], "dlq", "broken");
  }
  await dash.go("dead-letters", queue);
}

const checkbox = (name) => page.getByRole("checkbox", { name, exact: true });

test("selected dead letters are replayed in their order, with the keyboard", async () => {
  await openLetters("chosen", ["c1", "c2", "c3"], ["g"]);
  for (const id of ["c3", "c1"]) await checkbox(`Select ${id} of g`).press("Space");
  await dash.round();
  const reloaded = page.waitForResponse(/api\/v1\/dlq\?/);
  await page.getByRole("button", { name: "Search" }).press("Enter");
  await reloaded;
  await page.getByText("2 selected").waitFor();
  assert.equal(await page.locator("tbody input:checked").count(), 2);
  await page.getByRole("button", { name: "Replay selected" }).press("Enter");
  await dialog().getByRole("heading", { name: "Replay 2 dead letters?" }).waitFor();
  await dialog().getByRole("button", { name: "Replay" }).press("Enter");
  await page.getByText("Replayed 2 of 2 dead letters.").waitFor();
  await page.getByText("0 selected").waitFor();
  assert.equal(await checkbox("Select all on this page").evaluate((box) => box === document.activeElement), true);
  assert.deepEqual((await pop("chosen", "g", { batch: 9 })).messages.map(({ data }) => data), ["c1", "c3"]);
  assert.deepEqual((await letters("chosen")).map(({ transactionId }) => transactionId), ["c2"]);
});

test("only the selected dead letters are deleted, and each failure is reported", async () => {
  await openLetters("culled", ["d1", "d2"], ["a", "b"]);
  await checkbox("Select all on this page").check();
  await page.getByText("4 selected").waitFor();
  await checkbox("Select d1 of b").uncheck();
  const gone = (await letters("culled")).find((row) => row.transactionId === "d2" && row.consumerGroup === "a");
  await page.getByRole("button", { name: "Delete selected" }).click();
  await dialog().getByRole("heading", { name: "Delete 3 dead letters?" }).waitFor();
  await api("POST", `api/v1/dlq/${gone.id}/replay`);
  await dialog().getByRole("button", { name: "Delete" }).click();
  await dialog().getByText("Deleted 2 of 3 dead letters.").waitFor();
  assert.deepEqual(await dialog().getByRole("listitem").allInnerTexts(), ["d2 (culled / Default): It has already been replayed or deleted."]);
  assert.deepEqual((await letters("culled")).map((row) => [row.transactionId, row.consumerGroup]), [["d1", "b"]]);
  await page.keyboard.press("Escape");
});

test("a timer is taken back", async () => {
  await timer("late", "soon", "t-1", 1);
  await dash.go("timers", "late");
  await page.getByRole("table", { name: "Timers" }).getByRole("button", { name: "Delete" }).click();
  await dialog().getByRole("button", { name: "Delete timer" }).click();
  await page.getByText("Deleted timer soon.").waitFor();
  assert.equal((await api("GET", "api/v1/timers/late/soon")).found, false);
});

test("a recurring timer shows its schedule", async () => {
  const schedule = { cron: "0 9 1 1 *", timezone: "Europe/Rome" };
  await api("POST", "api/v1/timers", [{ op: "schedule", queue: "yearly", timerKey: "yearly", payload: {}, ...schedule }]);
  await dash.go("timers", "yearly");
  const timers = page.getByRole("table", { name: "Timers" });
  await timers.getByText("0 9 1 1 * (Europe/Rome)").waitFor();
  await timers.getByRole("button", { name: "Delete" }).click();
  await dialog().getByText("It will push no more messages to yearly.").waitFor();
  await dialog().getByRole("button", { name: "Delete timer" }).click();
  await page.getByText("Deleted timer yearly.").waitFor();
});

test("a queue is deleted only under its name", async () => {
  await dash.go("queues", "second");
  await page.locator(".head").getByRole("button", { name: "Delete" }).click();
  await dialog().getByLabel("Type the queue name to confirm", { exact: true }).fill("first");
  await dialog().getByRole("button", { name: "Delete queue" }).click();
  await dialog().getByText("The name does not match.").waitFor();
  assert.equal((await queue("second")).name, "second");
  await dialog().getByLabel("Type the queue name to confirm", { exact: true }).fill("second");
  await dialog().getByRole("button", { name: "Delete queue" }).click();
  await page.getByRole("heading", { name: "Queues", level: 1 }).waitFor();
  assert.equal((await queue("second")).error, "Queue not found");
});

const press = (name, within = page) => within.getByRole("button", { name, exact: true }).click();

/** Pushes and dead-letters one message after the other. */
async function deadLetter(queue, ids, { partition = "Default", error = "broken" } = {}) {
  for (const transactionId of ids) {
    await push([{ queue, partition, transactionId, payload: transactionId }]);
    await ack("g", (await pop(queue, "g", { batch: 1 })).messages[0], "dlq", error);
  }
}

const numbered = (prefix, length) => Array.from({ length }, (_, at) => `${prefix}${at}`);

test("shown: Delete matching spares what fails after its count", async () => {
  await deadLetter("counted", numbered("old-", 25));
  await dash.go("dead-letters", "counted");
  await press("Delete matching");
  await dialog().getByText("25 dead letters will be permanently deleted.").waitFor();
  await deadLetter("counted", numbered("new-", 10));
  await press("Delete", dialog());
  await page.getByText(/^Deleted \d+ dead letters from counted/).waitFor();
  assert.deepEqual((await letters("counted")).map((row) => row.transactionId).sort(), numbered("new-", 10));
});

for (const [from, place, remove, confirm] of [
  ["the list", ["timers", "swapped"], "Delete", "Delete timer"],
  ["its job", ["job", "swap-1"], "Cancel timer", "Cancel timer"],
]) {
  test(`shown: a timer that a schedule has replaced is not deleted from ${from}`, async () => {
    await timer("swapped", "swap", "swap-1", 1);
    await dash.go(...place);
    await press(remove);
    await dialog().getByRole("button", { name: confirm }).waitFor();
    await api("POST", "api/v1/timers", [{ op: "schedule", queue: "swapped", timerKey: "swap", txn: "swap-1", cron: "0 0 1 1 *", payload: {} }]);
    await press(confirm, dialog());
    await dialog().getByText("The timer was replaced").waitFor();
    assert.equal((await api("GET", "api/v1/timers/swapped/swap")).cron, "0 0 1 1 *");
  });
}

test("shown: a failed replay holds back the rest of its partition, and only that", async () => {
  await deadLetter("ordered", ["a1", "a2"], { partition: "a" });
  await deadLetter("ordered", ["b1"], { partition: "b" });
  const { id } = (await letters("ordered")).find((row) => row.transactionId === "a1");
  await page.route(`**/dlq/${id}/replay`, (route) => route.fulfill({ status: 503, json: { error: "Overloaded." } }), { times: 1 });
  await dash.go("dead-letters", "ordered");
  await checkbox("Select all on this page").check();
  await press("Replay selected");
  await press("Replay", dialog());
  await dialog().getByText("Replayed 1 of 3 dead letters.").waitFor();
  await dialog().getByText("a2 (ordered / a): It waits for an earlier dead letter").waitFor();
  await press("Replay", dialog());
  await page.getByText("Replayed 3 of 3 dead letters.").waitFor();
  const copies = (await messages("ordered")).filter(({ partition, offset }) => partition === "a" && offset > 1);
  assert.deepEqual(copies.sort((a, b) => a.offset - b.offset).map((row) => row.transactionId), ["a1", "a2"]);
});

test("shown: a double click pushes one message", async () => {
  await dash.go("messages");
  await press("Push message");
  await dialog().getByLabel("Queue").fill("clicked");
  await dialog().getByLabel("Payload").fill("1");
  const submit = dialog().getByRole("button", { name: "Push", exact: true });
  await submit.click();
  await dialog().getByText("Stored in Default at offset 0.").waitFor();
  // The second click of the pair arrives after the response.
  await submit.hover();
  await page.mouse.down({ clickCount: 2 });
  await page.mouse.up({ clickCount: 2 });
  await dialog().locator("button[aria-disabled=false]").waitFor();
  assert.equal((await messages("clicked")).length, 1);
});

test("shown: a replay asks before it creates a queue", async () => {
  await deadLetter("pay", ["p1"]);
  await dash.go("dead-letters", "pay");
  await press("Replay");
  await dialog().getByLabel("Queue").fill("payy");
  await press("Replay", dialog());
  await dialog().getByText("The queue “payy” was not found.").waitFor();
  assert.equal((await queue("payy")).error, "Queue not found");
  await press("Create queue and replay");
  await page.getByText("Replayed to payy / Default at offset 0.").waitFor();
});

test("shown: the name of a new queue is trimmed", async () => {
  await dash.go("queues");
  await press("Create queue");
  await dialog().getByLabel("Name").fill("invoices ");
  await press("Create", dialog());
  await press("Push message");
  await dialog().getByLabel("Queue").fill(" invoices");
  await dialog().getByLabel("Payload").fill("1");
  await press("Push", dialog());
  await dialog().getByText("Stored in Default").waitFor();
  const { queues } = await api("GET", "api/v1/resources/queues");
  assert.deepEqual(queues.map(({ name }) => name).filter((name) => name.includes("invoices")), ["invoices"]);
});

test("shown: the panel of a replayed message has its own state", async () => {
  await deadLetter("twice", ["t1"]);
  await api("POST", `api/v1/dlq/${(await letters("twice"))[0].id}/replay`);
  await ack("g", (await pop("twice", "g")).messages[0], "completed");
  await dash.go("messages", "twice");
  for (const [row, state] of [["replayed", "replayed"], ["completed", "consumed"]]) {
    await press("t1", page.getByRole("row").filter({ hasText: row }));
    assert.equal(await dialog().locator(".badge").innerText(), state);
    await page.keyboard.press("Escape");
  }
});

test("shown: a shared search has the same matches an hour later", async () => {
  await push([{ queue: "shared", payload: "a needle" }]);
  await page.clock.setSystemTime(Date.now());
  await dash.go("messages");
  await page.getByLabel("Payload contains").fill("needle");
  await press("Search");
  await page.getByText("Search complete: 1 match,").waitFor();
  await page.clock.setSystemTime(Date.now() + 3_700_000);
  await page.reload();
  assert.match(await page.getByText("Search complete:").innerText(), /1 match,/);
  await page.clock.setSystemTime(Date.now());
});

test("also: a timer's next time is text, in the browser's zone", async () => {
  await api("POST", "api/v1/timers", [{ op: "schedule", queue: "zoned", timerKey: "new-year", cron: "0 9 1 1 *", timezone: "UTC", payload: {} }]);
  await dash.go("timers", "zoned");
  await page.getByRole("button", { name: "new-year" }).waitFor();
  assert.match(await cell(page, "Timers", "new-year", "Due"), /-01-01 10:00:00 GMT\+1$/);
});

test("also: timers are searched by prefix, over several pages", async () => {
  const keys = ["a", "order", ...numbered("order/", 105), "other"];
  await api("POST", "api/v1/timers", keys.map((timerKey) => ({ op: "schedule", queue: "many", timerKey, txn: timerKey, delayMs: 3_600_000, payload: {} })));
  await dash.go("timers", "many");
  await page.getByLabel("Timer key prefix").fill("order");
  await press("Search");
  await page.getByText("106 timers in many").waitFor();
  const listed = () => page.locator("tbody button.link").allInnerTexts();
  const first = await listed();
  await press("Next");
  await page.getByRole("button", { name: "Previous" }).waitFor();
  assert.deepEqual([...first, ...(await listed())], keys.slice(1, -1).sort());
  assert.equal(await page.getByRole("button", { name: "Next" }).count(), 0);
});

test("also: a selection of dead letters survives paging, but not another filter", async () => {
  await deadLetter("paged", numbered("p", 53));
  await dash.go("dead-letters", "paged");
  await checkbox("Select p52 of g").check();
  await press("Next");
  await checkbox("Select p0 of g").check();
  await page.getByText("2 selected, 1 not on this page").waitFor();
  await press("Previous");
  assert.ok(await checkbox("Select p52 of g").isChecked());
  await press("Delete selected");
  await press("Delete", dialog());
  await page.getByText("Deleted 2 of 2 dead letters.").waitFor();
  await page.getByText("0 selected", { exact: true }).waitFor();
  assert.deepEqual((await letters("paged")).map((row) => row.transactionId).sort(), numbered("p", 52).slice(1).sort());
  await checkbox("Select p51 of g").check();
  await page.getByLabel("Consumer group").fill("g");
  await press("Search");
  await page.getByText("0 selected", { exact: true }).waitFor();
});

for (const [place, part] of [
  [["consumers", "halting"], "table[aria-label='Consumer groups']"],
  [["key", "halted", "acme"], ".head"],
  [["partitions", "halted", "acme/1"], ".head"],
  [["queues", "halted"], ".head"],
]) {
  test(`also: ${place.join("/")} shows its pause, and offers Resume in place of Pause`, async () => {
    await push([{ queue: "halted", partition: "acme/1", payload: 1 }]);
    await api("PUT", "api/v1/limits/halted", { perKey: { separator: "/" } });
    await pop("halted", "halting");
    await dash.go(...place);
    const within = page.locator(part);
    await press("Pause", within);
    await press("Pause", dialog());
    await within.getByText("paused", { exact: true }).last().waitFor();
    assert.equal(await within.getByRole("button", { name: "Pause" }).count(), 0);
    await press("Resume", within);
    await within.getByRole("button", { name: "Pause" }).waitFor();
    assert.deepEqual((await api("GET", "api/v1/resources/pauses?queue=halted")).pauses, []);
  });
}

test("also: a queue that was created with the preset jobs says so", async () => {
  for (const preset of ["jobs", "recommended"]) {
    await api("POST", "api/v1/configure", { queue: `with-${preset}`, options: { preset } });
    await dash.go("queues", `with-${preset}`);
    await page.getByRole("heading", { name: `with-${preset}` }).waitFor();
    assert.match(await page.locator("dt:text-is('Preset') + dd").innerText(), new RegExp(`^${preset}`));
  }
});

/** Dead-letters a job of a kind in the group `g`. */
async function failedJob(queue, transactionId, kind, payload, error) {
  await push([{ queue, transactionId, headers: { kind }, payload }]);
  await ack("g", (await pop(queue, "g", { batch: 1 })).messages[0], "dlq", error);
}

async function filterLetters(within, error, where) {
  await within.getByLabel("Error contains").fill(error);
  await within.getByLabel("Where").fill(where);
  await press("Search", within);
}

const letterIds = async (name) => (await letters(name)).map((row) => row.transactionId).sort();

test("the list and both bulk actions obey the filters on the error and the message", async () => {
  const fail = (id, kind, error) => failedJob("sifted", id, kind, { id }, error);
  await fail("s1", "<i>mail</i>", "no <b>address</b> & more");
  await fail("s2", "digest", "no <b>address</b> & more");
  await fail("s3", "digest", "timeout");
  await fail("s4", "digest", "Timeout");
  await dash.go("dead-letters", "sifted");
  await page.getByText("4 dead letters", { exact: true }).waitFor();
  assert.equal(await cell(page, "Dead letters", "s1", "Kind"), "<i>mail</i>");
  await filterLetters(page, "<b>address</b> &", "headers.kind = 'digest'");
  await page.getByText("1 dead letter", { exact: true }).waitFor();
  await page.reload();
  await press("Replay matching");
  await dialog().getByText("Dry run: 1 dead letter will be replayed.").waitFor();
  assert.match(await dialog().innerText(), /Error contains\s+<b>address<\/b> &\s+Where\s+headers.kind = 'digest'/);
  await fail("s5", "digest", "no <b>address</b> & more");
  await press("Replay", dialog());
  await page.locator("#notices").getByText("Replayed 1 of 1 dead letter.").waitFor();
  await ack("g", (await pop("sifted", "g")).messages[0], "completed");
  await filterLetters(page, "timeout", "data.id in ('s3', 's4', 's6')");
  await page.getByRole("button", { name: "s3" }).waitFor();
  await press("Delete matching");
  await dialog().getByText("1 dead letter will be permanently deleted.").waitFor();
  await fail("s6", "digest", "timeout");
  await press("Delete", dialog());
  await page.getByText("Deleted 1 dead letter from sifted.").waitFor();
  assert.deepEqual(await letterIds("sifted"), ["s1", "s4", "s5", "s6"]);
  await filterLetters(page, "", "data.id ==== 1");
  await page.locator("main .missing").waitFor();
  assert.equal(await page.getByRole("button", { name: "Delete matching" }).count(), 0);
});

test("a line of the top errors selects its dead letters, also for a deletion", async () => {
  const errors = ["<b>no</b> reply after 5 s", "<b>no</b> reply after 30 s", "<b>no</b> reply after 5 s, twice"];
  for (const [at, error] of errors.entries()) await failedJob("topped", `t${at}`, "mail", 1, error);
  await dash.go("dead-letters", "topped");
  await page.getByRole("button", { name: "<b>no</b> reply after <n> s", exact: true }).click();
  await page.getByText("2 dead letters", { exact: true }).waitFor();
  await page.reload();
  await press("Delete matching");
  await dialog().getByText("2 dead letters will be permanently deleted.").waitFor();
  assert.match(await dialog().innerText(), /Top error\s+<b>no<\/b> reply after <n> s/);
  await press("Delete", dialog());
  await page.getByText("Deleted 2 dead letters from topped.").waitFor();
  await press("Show all errors");
  await page.getByRole("button", { name: "t2" }).waitFor();
  assert.deepEqual(await letterIds("topped"), ["t2"]);
});

test("a dead letter is replayed with an edited payload, for its group only", async () => {
  await failedJob("mended", "m1", "mail", { too: "</textarea>" }, "to is missing");
  await ack("other", (await pop("mended", "other")).messages[0], "completed");
  await dash.go("dead-letters", "mended");
  await press("m1");
  await press("Edit payload");
  const editor = dialog().getByLabel("Payload");
  assert.deepEqual(JSON.parse(await editor.inputValue()), { too: "</textarea>" });
  await editor.fill('1,"queue":"elsewhere"');
  await press("Replay with this payload");
  await dialog().getByText("The payload is not valid JSON.").waitFor();
  await editor.fill('{"to":12345678901234567890123}');
  await press("Replay with this payload");
  await page.getByText("Replayed to mended / Default at offset 1.").waitFor();
  const copy = await (await fetch(`${url}/api/v1/pop/queue/mended?consumerGroup=g`)).text();
  assert.match(copy, /\{"to":12345678901234567890123\}/);
  const [{ transactionId, headers }] = JSON.parse(copy).messages;
  assert.deepEqual([transactionId, headers, await pop("mended", "other")], ["m1", { kind: "mail" }, undefined]);
});

const pushedIds = async (name) => ((await queue(name)).error ? [] : (await messages(name)).map((row) => row.transactionId));

test("Run now ends a one-time timer, unless another has taken its key", async () => {
  await timer("early", "once", "early-1", 1);
  await dash.go("timers", "early");
  await press("Run now");
  await dialog().getByText("The timer then ends.").waitFor();
  await timer("early", "once", "early-2", 2);
  await press("Run now", dialog());
  await dialog().getByText("The timer was replaced").waitFor();
  await page.keyboard.press("Escape");
  await dash.go("job", "early-2");
  await press("Run now");
  await press("Run now", dialog());
  await page.getByText("Timer once is pushing the job early-2.").waitFor();
  await eventually(async () => (await pushedIds("early")).length > 0, "the timer's job");
  assert.deepEqual([await pushedIds("early"), (await api("GET", "api/v1/timers/early/once")).found], [["early-2"], false]);
});

test("Run now keeps the schedule of a recurring timer", async () => {
  await api("POST", "api/v1/timers", [{ op: "schedule", queue: "extra", timerKey: "report", payload: {}, cron: "0 9 1 1 *" }]);
  const { deliverAt, txn } = await api("GET", "api/v1/timers/extra/report");
  await dash.go("timers", "extra");
  await press("Run now");
  await dialog().getByText("The timer keeps its schedule (0 9 1 1 *).").waitFor();
  await press("Run now", dialog());
  await eventually(async () => (await pushedIds("extra")).length > 0, "the extra job");
  const [id] = await pushedIds("extra");
  await page.getByText(`Timer report is pushing the job ${id}.`).waitFor();
  assert.notEqual(id, txn);
  assert.equal((await api("GET", "api/v1/timers/extra/report")).deliverAt, deliverAt);
});

test("nothing went wrong meanwhile", () => assert.deepEqual(dash.trouble, []));
