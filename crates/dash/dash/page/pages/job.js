// What happened to one job: every match of its ID, its state in each group, and its timeline.
// Without an ID, the page lists the jobs that are failing, dead or scheduled.

import { Failure, get, query } from "../api.js";
import { queueNames } from "../browse.js";
import { h, show } from "../dom.js";
import { count, local, of } from "../format.js";
import { known, label, text, values } from "../forms.js";
import { allMatches, jobAddress, jobReport, matchKey } from "../job.js";
import { failing } from "../lag.js";
import { button, head, missing, say, section, to } from "../parts.js";
import { watch } from "../watch.js";
import { newestLetters } from "./letters.js";
import { someTimers } from "./timers.js";

/**
 * @typedef {{ transactionId: string, queue?: string, partition?: string }} Wanted
 *
 * @typedef {object} Scan
 * @property {import("../job.js").Job[]} jobs
 * @property {number} scanned
 * @property {number} requests
 * @property {number} startedAt
 * @property {number} [total]
 * @property {string | null} [cursor] Undefined before the first step, null after the last.
 */

/** A search pauses after this many requests, so that a forgotten tab does not scan everything. */
const REQUESTS_PER_RUN = 100;
/** Matches that are shown at first, and that each press of "Show more" adds. */
const MATCHES_PER_PAGE = 50;
/** A payload can have megabytes, so later matches load theirs on request. */
const PAYLOADS_LOADED = 3;
/** Dead letters and timers on the page without an ID. */
const ROWS_LISTED = 10;
const NOT_REFRESHED = "A long search is not refreshed. Enter a queue and a partition to follow the job.";

/** @param {string[]} names */
export const title = ([id]) => (id ? `Job ${id}` : "Find a job");

/** The overview's form, which searches every queue. */
export const finder = () => searchForm([label("Find a job", idField(""))]);

/** @param {string} id */
const idField = (id) => text("transactionId", id, { required: true, placeholder: "Transaction ID" });

/**
 * @param {unknown[]} fields
 * @param {() => void} [repeat] Called if the page already has the address.
 */
function searchForm(fields, repeat) {
  const form = h("form", { class: "filters", role: "search" }, fields, h("button", null, "Find"));
  form.onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    const before = location.hash;
    location.hash = jobAddress(/** @type {Wanted} */ (values(form)));
    if (location.hash === before) repeat?.();
  };
  return form;
}

/**
 * @param {HTMLElement} root
 * @param {string[]} names
 * @param {AbortSignal} life
 * @param {Record<string, string>} filters
 */
export function open(root, [transactionId = ""], life, { queue, partition }) {
  const queues = known("queue", queue, { placeholder: "All queues" });
  const search = lookup({ transactionId, queue, partition }, life);
  const fields = [
    label("Transaction ID", idField(transactionId)),
    label("Queue", queues.input, queues.list),
    label("Partition", text("partition", partition, { placeholder: "All partitions" })),
  ];
  root.append(
    head(title([transactionId]), "A job's state in each consumer group, and its timeline."),
    searchForm(fields, search.start),
  );
  queueNames(life, queues.fill);
  if (!transactionId) {
    root.append(failing(life), section("Dead letters", newestLetters(life, ROWS_LISTED)), section("Timers", someTimers(life, ROWS_LISTED)));
    return;
  }
  root.append(...search.elements);
  search.start();
}

/**
 * A lookup can read many messages, so only one that `cheapScope` can bound is refreshed.
 * @param {Wanted} wanted
 * @param {AbortSignal} life
 */
function lookup(wanted, life) {
  /** @type {Scan} */
  let scan;
  /** @type {AbortController | undefined} */
  let running;
  /** @type {AbortController | undefined} */
  let refreshing;
  let shown = MATCHES_PER_PAGE;
  let hasMatched = false;
  const meter = h("progress", { "aria-label": "Search progress" });
  const status = h("span", { role: "status" });
  const toggle = button("Stop", () => (running ? stop() : scan.cursor === null ? start() : run()));
  const [problem, reports, footer] = [h("div"), h("div"), h("div")];
  const results = h("div", { class: "jobs" }, problem, reports, footer);

  function changed() {
    if (life.aborted) return;
    start();
    // The button that had the focus is gone.
    toggle.focus();
  }

  /** @param {Error} [failure] */
  function paint(failure) {
    const { jobs, scanned, total = 0, cursor } = scan;
    const isDone = cursor === null;
    const all = Math.max(total, scanned);
    const matches = of(jobs.length, "match", "matches");
    const extent = all > 0 ? `, ${count(scanned)} of ${of(all, "message")} scanned` : "";
    const progress = `${running ? "Searching" : "Search incomplete"}: ${matches}${extent}.`;
    meter.value = scanned / Math.max(all, 1);
    meter.hidden = isDone;
    results.setAttribute("aria-busy", String(Boolean(running)));
    show(status, isDone ? `${matches}.` : progress);
    show(toggle, running ? "Stop" : isDone ? "Refresh" : "Continue");
    const more = () => {
      shown += MATCHES_PER_PAGE;
      paint(failure);
    };
    // A report that is already drawn keeps its payload.
    const drawn = new Set([...reports.children].map((report) => report.dataset.key));
    const report = (/** @type {import("../job.js").Job} */ job, /** @type {number} */ at) =>
      jobReport(job, { changed, loadsPayload: at < PAYLOADS_LOADED, isDrawn: drawn.has(matchKey(job)) });
    show(reports, jobs.slice(0, shown).map(report));
    const isSnapshot = !running && !refreshing && jobs.length > 0;
    reports.toggleAttribute("data-snapshot", isSnapshot);
    const loadedAt = local(scan.startedAt, { seconds: true });
    show(problem, failure && missing(failure), isSnapshot && h("p", { class: "note" }, `Loaded at ${loadedAt}. ${NOT_REFRESHED}`));
    show(footer, jobs.length > shown && button("Show more", more), isDone && jobs.length === 0 && notFound(wanted));
  }

  /** @param {Error} [failure] */
  function stop(failure) {
    running?.abort();
    running = undefined;
    paint(failure);
  }

  async function run() {
    running?.abort();
    running = new AbortController();
    const { signal } = running;
    try {
      for (let sent = 0; sent < REQUESTS_PER_RUN && scan.cursor !== null; sent += 1) {
        paint();
        const step = await get(`api/v1/jobs${query({ ...wanted, cursor: scan.cursor })}`, { signal, exact: true });
        if (signal.aborted) return;
        scan.jobs.push(...step.jobs);
        scan.requests += 1;
        scan.scanned += step.scanned;
        scan.total ??= step.total;
        scan.cursor = step.nextCursor;
        hasMatched ||= step.jobs.length > 0;
      }
      // A name can have outer spaces, so the exact ones come first.
      const trimmed = jobAddress(withoutSpaces(wanted));
      if (scan.cursor === null && !hasMatched && trimmed !== jobAddress(wanted)) {
        say("Removed the outer spaces, because no job matches with them.");
        location.replace(trimmed);
      } else {
        if (scan.cursor === null) keepFresh();
        stop();
      }
    } catch (failure) {
      if (signal.aborted) return;
      if (!(failure instanceof Failure)) throw failure;
      stop(failure);
    }
  }

  function keepFresh() {
    const scope = cheapScope(wanted, scan);
    if (!scope) return;
    refreshing = new AbortController();
    /** @type {import("../job.js").Job[] | undefined} */
    let found = scan.jobs;
    /** @param {AbortSignal} signal */
    const load = async (signal) => {
      // The search has just loaded the first result.
      const first = found;
      found = undefined;
      return first ?? allMatches(scope, signal);
    };
    watch(AbortSignal.any([life, refreshing.signal]), load, (/** @type {{ data?: Scan["jobs"], failure?: Error }} */ { data, failure }) => {
      scan.jobs = data ?? scan.jobs;
      paint(failure);
    });
  }

  function start() {
    refreshing?.abort();
    refreshing = undefined;
    scan = { jobs: [], scanned: 0, requests: 0, startedAt: Date.now() };
    reports.replaceChildren();
    run();
  }

  life.addEventListener("abort", () => running?.abort(), { once: true });
  return { elements: [h("div", { class: "progress" }, meter, status, toggle), results], start };
}

/**
 * The lookup that refreshes a complete search: the same if it took one request, or else that of the only partition with matches.
 * @type {(wanted: Wanted, scan: Scan) => Wanted | undefined}
 */
function cheapScope(wanted, { jobs, requests }) {
  if (requests === 1) return wanted;
  if (jobs.length === 0) return undefined;
  const [{ queue, partition }] = jobs;
  return jobs.every((job) => job.queue === queue && job.partition === partition) ? { ...wanted, queue, partition } : undefined;
}

/** @type {(wanted: Wanted) => Wanted} */
function withoutSpaces({ transactionId, queue, partition }) {
  return { transactionId: transactionId.trim() || transactionId, queue: queue?.trim() || queue, partition: partition?.trim() || partition };
}

/** @param {Wanted} wanted */
function notFound({ transactionId, queue = "", partition = "" }) {
  const href = to("messages", queue, partition) + query({ text: transactionId, since: "all" });
  const scope = [queue && `queue "${queue}"`, partition && `partition "${partition}"`].filter(Boolean).join(", ");
  return h(
    "p",
    { class: "empty" },
    `No job with this ID is stored${scope && ` in ${scope}`}. `,
    transactionId.includes("/") && "A timer key finds a job only until the timer fires. ",
    `The job has another ID, was never pushed${scope && " there"}, or is no longer stored. A cancelled timer leaves nothing. `,
    h("a", { href }, "Search payloads for this text"),
  );
}
