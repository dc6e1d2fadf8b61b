// Searches messages by transaction ID or payload text, one bounded request at a time.

import { Failure, get, query } from "./api.js";
import { h, show } from "./dom.js";
import { count, of } from "./format.js";
import { button, missing } from "./parts.js";

/**
 * @typedef {{ queue?: string, key?: string, partition?: string, transactionId?: string, text?: string, from?: string }} Criteria
 * @typedef {{ partitionId: string, offset: number, data: unknown }} Match
 *
 * @typedef {object} Page
 * @property {Match[]} messages
 * @property {number} scanned
 * @property {number} [total] Only in the first page.
 * @property {number} unreadablePartitions
 * @property {string | null} nextCursor
 *
 * @typedef {object} Scan
 * @property {Criteria} criteria
 * @property {Match[]} matches
 * @property {number} scanned
 * @property {number} [total]
 * @property {boolean} hasUnreadable
 * @property {string | null} [cursor] Undefined before the first page, null after the last.
 */

/** A search pauses after this many new matches or requests, so that a forgotten tab does not scan a whole broker. */
const [MATCHES_PER_RUN, REQUESTS_PER_RUN] = [50, 100];

/**
 * The progress and results of a search. `start` replaces the current search, and `clear` ends and hides it.
 * @param {AbortSignal} life
 * @param {(matches: Match[]) => unknown} draw
 * @returns {{ element: HTMLElement, start: (criteria: Criteria) => void, clear: () => void }}
 */
export function search(life, draw) {
  /** @type {Scan} */
  let scan;
  /** @type {AbortController | undefined} */
  let running;
  const meter = h("progress", { "aria-label": "Search progress" });
  const status = h("span", { role: "status" });
  const toggle = button("Stop", () => (running ? stop() : run()));
  const results = h("div");
  const element = h("div", { hidden: true }, h("div", { class: "progress" }, meter, status, toggle), results);

  /** @type {(state: string, failure?: Error) => void} */
  const paint = (state, failure) => {
    const { matches, scanned, total, cursor, hasUnreadable } = scan;
    const isDone = cursor === null;
    // Messages that are pushed during a search can take `scanned` past `total`.
    const all = Math.max(total ?? 0, scanned);
    meter.value = isDone ? 1 : scanned / Math.max(all, 1);
    const isPartial = !isDone && total !== undefined;
    const extent = isPartial ? `${count(scanned)} of ${of(all, "message")}` : of(scanned, "message");
    show(status, `${state} ${of(matches.length, "match", "matches")}, ${extent} scanned.`);
    show(toggle, running ? "Stop" : "Continue");
    toggle.hidden = isDone;
    show(
      results,
      failure && missing(failure),
      hasUnreadable && h("p", { class: "missing" }, "Some partitions could not be read, so matches may be missing."),
      (matches.length > 0 || isDone) && draw(matches),
    );
  };

  function abort() {
    running?.abort();
    running = undefined;
  }

  function stop() {
    abort();
    paint("Stopped:");
  }

  async function run() {
    running = new AbortController();
    const { signal } = running;
    const wanted = scan.matches.length + MATCHES_PER_RUN;
    try {
      for (let sent = 0; sent < REQUESTS_PER_RUN && scan.cursor !== null && scan.matches.length < wanted; sent += 1) {
        paint("Searching:");
        const parameters = { ...scan.criteria, limit: wanted - scan.matches.length, cursor: scan.cursor };
        const page = await get(`api/v1/messages/search${query(parameters)}`, { signal, exact: true });
        if (signal.aborted) return;
        add(scan, page);
      }
      running = undefined;
      paint(scan.cursor === null ? "Search complete:" : "Paused:");
    } catch (failure) {
      if (signal.aborted) return;
      if (!(failure instanceof Failure)) throw failure;
      running = undefined;
      paint("Search failed:", failure);
    }
  }

  life.addEventListener("abort", abort, { once: true });
  return {
    element,
    start(criteria) {
      abort();
      scan = { criteria, matches: [], scanned: 0, hasUnreadable: false };
      element.hidden = false;
      run();
    },
    clear() {
      abort();
      element.hidden = true;
      show(results);
    },
  };
}

/**
 * @param {Scan} scan
 * @param {Page} page
 */
function add(scan, page) {
  scan.matches.push(...page.messages);
  scan.scanned += page.scanned;
  scan.total ??= page.total;
  scan.hasUnreadable ||= page.unreadablePartitions > 0;
  scan.cursor = page.nextCursor;
}
