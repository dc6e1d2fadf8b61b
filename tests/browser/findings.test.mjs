// In each state of a broker, `queen status`, the overview and the alert rules must agree on the cause.
//
// Several findings take 30 seconds to appear, so all states begin together, each under its own tenant.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { launch, url } from "./browser.mjs";
import { expectAlerts, Scraper } from "./findings-alerts.mjs";
import { Application, FULL_DISK, QUIET, STATES } from "./findings-states.mjs";

const MEMBERS = process.env.QUEEN_MEMBER_URLS.split(",");
const FULL_NODE = process.env.QUEEN_FULL_URL;
const PATIENCE_MS = 180_000;
const NO_ISSUES = "No issues detected";

const loops = [];
const loopErrors = [];
let isRunning = true;
let browser;

/** Runs a step again and again until the tests end, or until it fails. */
function repeat(step) {
  const loop = async () => {
    while (isRunning) await step();
  };
  loops.push(loop().catch((error) => loopErrors.push(error)));
}

/** Waits until the result of `look` satisfies `holds`. */
async function waitFor(what, look, holds = Boolean) {
  const deadline = performance.now() + PATIENCE_MS;
  for (;;) {
    if (loopErrors.length > 0) throw loopErrors[0];
    const found = await look();
    if (holds(found)) return;
    assert.ok(performance.now() < deadline, `timed out waiting for ${what}: ${JSON.stringify(found)}`);
    await sleep(500);
  }
}

/** Gives each state an application. The first uses the default tenant. */
function place(states, urls) {
  const scraper = new Scraper(urls);
  const tenant = (n) => (n === 0 ? undefined : `00000000-0000-4000-8000-${String(n).padStart(12, "0")}`);
  return states.map((state, n) => ({ ...state, scraper, app: new Application(urls[0], tenant(n), repeat) }));
}

/** Waits until the broker knows its workers and reports the state's finding, and Prometheus would have seen that. */
async function settle({ name, app, finding, scraper }) {
  const isSettled = ({ workersKnown, findings }) =>
    workersKnown && (!finding || findings.some(({ code }) => code === finding.code));
  await waitFor(name, () => app.findings(), isSettled);
  const count = scraper.count;
  await waitFor("a scrape", () => scraper.hasTrendAfter(count));
}

function queen(app, words) {
  const env = { ...process.env, QUEEN_URL: app.url };
  return new Promise((resolve) => {
    execFile(process.env.QUEEN_PROGRAM, words, { env }, (error, stdout, stderr) =>
      resolve({ exitCode: error ? error.code : 0, stdout, stderr }),
    );
  });
}

const queenStatus = (app, ...flags) => queen(app, ["status", ...(app.tenant ? ["--tenant", app.tenant] : []), ...flags]);

/** Runs the command that `queen status` suggests first. None of these states has a name that needs quotes. */
async function checkCommand({ app }) {
  const [, command] = (await queenStatus(app)).stdout.match(/^ +\$ (queen .*)$/m);
  const { exitCode, stderr } = await queen(app, command.split(" ").slice(1));
  assert.equal(exitCode, 0, `${command}: ${stderr}`);
}

async function checkStatus({ app, finding, isOnlyFinding, exitCode }) {
  const json = await queenStatus(app, "--json");
  assert.equal(json.exitCode, exitCode, json.stdout + json.stderr);
  const { findings } = JSON.parse(json.stdout);
  const text = await queenStatus(app);
  assert.equal(text.exitCode, exitCode, text.stdout + text.stderr);
  if (!finding) return assert.deepEqual(findings, []);

  const [first, ...others] = findings;
  assert.deepEqual(first, { ...first, ...finding }, json.stdout);
  for (const field of ["cause", "effect", "nextStep"]) assert.ok(first[field], `${first.code} has no ${field}`);
  if (isOnlyFinding) assert.deepEqual(others, []);
  // Counts and ages change between the two calls.
  const words = (sentence) => sentence.replace(/\d[\d.,]*( ?(ms|s|m|min|seconds?|minutes?)\b)?|\s/g, "");
  const positions = findings.map(({ cause }) => words(text.stdout).indexOf(words(cause)));
  assert.ok(positions[0] >= 0 && positions.every((at) => at < 0 || at >= positions[0]), text.stdout);
}

async function checkOverview({ app, finding }) {
  const page = await browser.newPage({ extraHTTPHeaders: app.headers });
  try {
    const errors = [];
    page.on("pageerror", (error) => errors.push(error.stack));
    page.setDefaultTimeout(PATIENCE_MS);
    await page.goto(`${app.url}/`);
    const items = page.locator("ul.attention > li[data-code]");
    const allClear = page.getByRole("heading", { level: 1, name: NO_ISSUES });
    await items.or(allClear).first().waitFor();
    const codes = await items.evaluateAll((all) => all.map((item) => item.dataset.code));
    assert.equal(codes[0], finding?.code, await page.locator("main").innerText());
    // A finding without a fixed severity turns from a note into a warning as it ages.
    if (!finding || finding.severity) assert.equal(await allClear.isVisible(), !finding || finding.severity === "info");
    assert.deepEqual(errors, []);
  } finally {
    await page.close();
  }
}

async function check(t, state) {
  const { app, scraper, alerts } = state;
  await t.test("queen status", () => checkStatus(state));
  await t.test("overview", () => checkOverview(state));
  await t.test("alerts", () => expectAlerts(scraper.series(), app.tenant, alerts));
  if (state.finding && state.finding.command !== null) await t.test("suggested command", () => checkCommand(state));
}

const quiet = place(QUIET, MEMBERS).map((state) => ({ ...state, exitCode: 0, alerts: [] }));
const states = [...place(STATES, [url]), ...place([FULL_DISK], [FULL_NODE])];
/** Every finding that a member has reported for a quiet state. */
const raised = [];
const observers = quiet.flatMap(({ app }) => MEMBERS.map((member) => new Application(member, app.tenant)));

async function observe(observer) {
  raised.push(...(await observer.findings()).findings);
}

async function isLeader(member) {
  const metrics = await (await fetch(`${member}/metrics/prometheus`)).text();
  return metrics.includes('queen_raft_role{role="leader"} 1');
}

/** Moves the leadership to the next member, and returns that member's URL. */
async function changeLeader() {
  const leader = (await Promise.all(MEMBERS.map(isLeader))).indexOf(true);
  const next = (leader + 1) % MEMBERS.length;
  let isChanging = true;
  const change = quiet[0].app.call("POST", "system/raft/transfer-leader", { id: next + 1 }).finally(() => {
    isChanging = false;
  });
  // The time without a leader is short, so ask without a pause.
  const watch = async (observer) => {
    while (isChanging) await observe(observer);
  };
  await Promise.all([change, ...observers.map(watch)]);
  return MEMBERS[next];
}

before(async () => {
  for (const state of [...quiet, ...states]) await state.begin(state.app);
  for (const scraper of new Set([...quiet, ...states].map((state) => state.scraper))) repeat(() => scraper.step());
  repeat(async () => {
    for (const observer of observers) await observe(observer);
    await sleep(500);
  });
  browser = await launch();
  await Promise.all([...quiet, ...states].map(settle));
});

after(async () => {
  isRunning = false;
  await browser?.close();
  await Promise.all(loops);
});

for (const state of quiet) test(state.name, (t) => check(t, state));

// The new leader learns its workers while the states of the single nodes are checked.
test("a new leader says that it does not know the workers yet", async () => {
  assert.ok(await isLeader(await changeLeader()));
  for (const { app } of quiet) assert.equal((await app.findings()).workersKnown, false);
});

for (const state of states) test(state.name, (t) => check(t, state));

test("after the leader change", async (t) => {
  await Promise.all(quiet.map(settle));
  for (const state of quiet) await t.test(state.name, (t) => check(t, state));
});

test("no member has reported a finding for the quiet states, and no producer or worker has failed", () => {
  assert.deepEqual(raised, []);
  assert.deepEqual(loopErrors, []);
});
