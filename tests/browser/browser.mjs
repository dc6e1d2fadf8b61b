// A headless browser on a node's dashboard, which notes everything that must not happen there.

import { accessSync, constants } from "node:fs";
import { delimiter, join } from "node:path";

import { chromium } from "playwright-core";

export const url = process.env.QUEEN_URL;

/** By this the page's clock is moved instead of waiting for its next question. */
const STEP_MS = 500;
/** What does not happen in this time never does, also on a machine that is busy with other tests. */
const PATIENCE_MS = 180_000;

const QUIET = [
  "--disable-gpu",
  "--disable-quic",
  "--no-first-run",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
];

function program() {
  for (const directory of process.env.PATH.split(delimiter)) {
    const path = join(directory, "chromium");
    try {
      accessSync(path, constants.X_OK);
      return path;
    } catch {
      // The next directory may have it.
    }
  }
  throw new Error("there is no chromium on the path");
}

/** Starts Chromium with additional arguments. */
export const launch = (args = []) =>
  chromium.launch({ executablePath: program(), args: [...QUIET, ...args], timeout: PATIENCE_MS });

/**
 * Opens the dashboard. `trouble` is what went wrong so far: errors in the console, requests that leave the node, dialogs of a script.
 * `expected` says which failures the node is meant to answer; a browser writes all of them into its console.
 */
export async function open(options = {}) {
  const browser = await launch();
  try {
    return await look(browser, options);
  } catch (error) {
    // A browser that is left open keeps the tests from ending.
    await browser.close();
    throw error;
  }
}

/** Opens a page; once more if the browser's own network process has died meanwhile, as it may on a machine under load. */
async function arrive(page, address) {
  try {
    await page.goto(address);
  } catch (error) {
    if (!error.message.includes("net::ERR_ABORTED")) throw error;
    await page.goto(address);
  }
}

async function look(browser, { at = url, expected = () => false, ...context }) {
  const place = await browser.newContext({
    viewport: { width: 1280, height: 900 },
    locale: "en-GB",
    timezoneId: "Europe/Zurich",
    ...context,
  });
  const page = await place.newPage();
  page.setDefaultTimeout(PATIENCE_MS);
  const trouble = [];
  page.on("console", (message) => {
    if (message.type() !== "error" && message.type() !== "warning") return;
    const { url: from } = message.location();
    const isAnswered = message.text().startsWith("Failed to load resource") && expected(from, message.text());
    if (!isAnswered) trouble.push(`console: ${message.text()} (${from})`);
  });
  page.on("pageerror", (error) => trouble.push(`error: ${error.stack}`));
  page.on("request", (request) => {
    if (!request.url().startsWith(`${at}/`)) trouble.push(`request: ${request.url()}`);
  });
  page.on("dialog", (dialog) => {
    trouble.push(`dialog: ${dialog.message()}`);
    dialog.dismiss();
  });
  await page.clock.install();
  await arrive(page, `${at}/`);

  /** Goes to a page by its address. */
  const go = async (...names) => {
    const hash = `#/${names.map(encodeURIComponent).join("/")}`;
    await page.evaluate((wanted) => {
      location.hash = wanted;
    }, hash);
    await page.waitForFunction((wanted) => location.hash === wanted && document.querySelector("main h1"), hash);
  };
  /** Moves the page's clock until it has asked again, and was answered. */
  const round = async () => {
    const isNews = (message) => message.url().endsWith("/metrics/prometheus");
    const answered = page.waitForResponse(isNews);
    let isAsked = false;
    const asked = page.waitForRequest(isNews).then(() => {
      isAsked = true;
    });
    while (!isAsked) await page.clock.runFor(STEP_MS);
    await Promise.all([asked, answered]);
  };
  return { page, trouble, go, round, close: () => browser.close() };
}

/** Moves the page's clock until something holds: what it shows is then at most one look old. */
export async function until({ round }, holds, what) {
  for (let tries = 0; tries < 200; tries += 1) {
    if (await holds()) return;
    await round();
    await new Promise((done) => setTimeout(done, 100));
  }
  throw new Error(`not shown: ${what}`);
}

/** Enters an access token. */
export async function useToken(page, text) {
  await page.getByRole("button", { name: "Token", exact: true }).click();
  await page.getByRole("dialog").getByLabel("Token").fill(text);
  await page.getByRole("dialog").getByRole("button", { name: "Save" }).click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
}

/** The value of a figure. */
export const figure = (page, name) =>
  page
    .locator(".figure")
    .filter({ has: page.locator("dt", { hasText: new RegExp(`^${name}$`) }) })
    .locator("dd");

/** A cell of a table, by the table's name, a text in its row and the title of its column. */
export async function cell(page, table, row, column) {
  const found = page.getByRole("table", { name: table, exact: true });
  const titles = await found.locator("thead th").allTextContents();
  const at = titles.indexOf(column);
  if (at < 0) throw new Error(`${table} has no column ${column}: ${titles.join(", ")}`);
  return found.locator("tbody tr").filter({ hasText: row }).first().locator("td").nth(at).innerText();
}
