// The workers of consumer groups, and the jobs that they are running.

import { get, query } from "./api.js";
import { h, show } from "./dom.js";
import { count, group, of } from "./format.js";
import { keyLink } from "./key.js";
import { badge, button, link, missing, section, table } from "./parts.js";
import { when } from "./time.js";
import { watch } from "./watch.js";

/**
 * @typedef {{ partition: string, key: string | null, offset: number, messages: number, startedAt: string }} Job
 * @typedef {{ name: string, state: string, lastContactAt: string, runningJobs: number, jobs: Job[] }} Worker
 *
 * @typedef {object} Group
 * @property {string} queue
 * @property {string} consumerGroup
 * @property {number | null} liveWorkers Null while it is unknown.
 * @property {number} runningJobs
 * @property {boolean} truncated
 * @property {Worker[]} workers
 *
 * @typedef {{ known: boolean, groups: Group[] }} Report
 * @typedef {Worker & { queue: string, consumerGroup: string }} Row
 */

/** Rows shown at first, and that each press of "Show more" adds. */
const ROWS_FIRST = 20;
const ROWS_MORE = 100;
/** The most workers of one group that the broker lists. */
const LIMIT_MAX = 10_000;
/** Jobs of a worker that are shown before the rest is expanded. */
const JOBS_SHOWN = 3;

/** @type {Record<string, string>} */
const TONES = { busy: "good", polling: "good", gone: "fair" };

/** @type {(parameters: { queue?: string, consumerGroup?: string, limit?: number }, signal: AbortSignal) => Promise<Report>} */
export const loadWorkers = (parameters, signal) => get(`api/v1/resources/workers${query(parameters)}`, { signal });

/**
 * A section that lists the workers of one group, or of all groups.
 * @param {AbortSignal} life
 * @param {string} [consumerGroup]
 */
export function workerSection(life, consumerGroup) {
  /** @type {{ data?: Report, failure?: Error }} */
  let loaded = {};
  let shown = ROWS_FIRST;
  // The workers of all groups can be many, so they are loaded in full only on request.
  let limit = consumerGroup === undefined ? undefined : LIMIT_MAX;
  const list = h("div", { class: "workers" });
  const hint = "Worker or customer key";
  const filter = h("input", { type: "search", placeholder: hint, "aria-label": hint, spellcheck: "false", oninput: drawAll });
  const filters = h("div", { class: "filters", hidden: true }, filter);
  const look = watch(
    life,
    () => loadWorkers({ consumerGroup, limit }, life),
    (/** @type {typeof loaded} */ state) => {
      loaded = state;
      draw();
    },
  );

  function drawAll() {
    draw();
    if (limit === LIMIT_MAX) return;
    limit = LIMIT_MAX;
    look();
  }

  function showMore() {
    shown += ROWS_MORE;
    drawAll();
  }

  function draw() {
    const { data, failure } = loaded;
    if (failure) return show(list, h("p", { class: "note" }, "The workers are unknown."), missing(failure));
    if (!data) return undefined;
    const all = data.groups.flatMap(({ queue, consumerGroup, workers }) => workers.map((worker) => ({ ...worker, queue, consumerGroup })));
    const wanted = filter.value.toLowerCase();
    const found = all.filter((row) => matches(row, wanted)).sort(byInterest);
    const isTruncated = data.groups.some(({ truncated }) => truncated);
    const canShowMore = found.length > shown || (isTruncated && limit !== LIMIT_MAX);
    const empty = all.length > 0 ? "No workers match the filter." : data.known ? "No workers." : "";
    filters.hidden = all.length === 0 && wanted === "";
    return show(
      list,
      !data.known && h("p", { class: "note" }, "Workers are unknown for 30 seconds after a start or a leader change, so some may be missing."),
      (found.length > 0 || empty !== "") && rows(found.slice(0, shown), consumerGroup === undefined, empty),
      (canShowMore || isTruncated) &&
        h(
          "p",
          { class: "note", "data-key": "more" },
          `Showing ${count(Math.min(shown, found.length))} of ${isTruncated ? "more than " : ""}${of(found.length, "worker")}. `,
          canShowMore && button("Show more workers", showMore, "quiet"),
        ),
    );
  }

  return section("Workers", filters, list);
}

/** @type {(row: Row, wanted: string) => boolean} */
const matches = ({ name, jobs }, wanted) => [name, ...jobs.map((job) => job.partition)].some((text) => text.toLowerCase().includes(wanted));

/**
 * The worker with the oldest job comes first, and those that are gone come last.
 * @type {(a: Row, b: Row) => number}
 */
function byInterest(a, b) {
  const start = (/** @type {Row} */ { jobs }) => (jobs.length > 0 ? Date.parse(jobs[0].startedAt) : Number.MAX_SAFE_INTEGER);
  return start(a) - start(b) || Number(a.state === "gone") - Number(b.state === "gone");
}

/** @type {(workers: Row[], withGroup: boolean, empty: string) => HTMLElement} */
function rows(workers, withGroup, empty) {
  const state = (/** @type {Row} */ row) => badge(row.state, TONES[row.state]);
  const place = (/** @type {Row} */ row) => (withGroup ? `${group(row.consumerGroup)} on ${row.queue}` : row.queue);
  /** @type {{ title: string, cell: (row: Row) => unknown, more?: boolean }[]} */
  const columns = [
    {
      title: "Worker",
      cell: (row) => [row.name, h("small", null, place(row)), h("small", { class: "less" }, state(row), " · ", when(row.lastContactAt))],
    },
    { title: "State", more: true, cell: state },
    { title: "Last contact", more: true, cell: (row) => when(row.lastContactAt) },
    { title: "Running jobs", cell: runningJobs },
  ];
  const key = (/** @type {Row} */ row) => JSON.stringify([row.queue, row.consumerGroup, row.name]);
  return table({ label: "Workers", rows: workers, key, empty, columns });
}

/** @param {Row} row */
function runningJobs({ queue, jobs, runningJobs: total }) {
  if (total === 0) return "none";
  const item = (/** @type {Job} */ { partition, key, messages, startedAt }) =>
    h(
      "li",
      null,
      key !== null && ["Customer key ", keyLink(key || "(empty key)", queue, key), ", "],
      key !== partition && [link(partition, "partitions", queue, partition), ", "],
      messages > 1 && `${of(messages, "message")}, `,
      "started ",
      when(startedAt),
    );
  const first = jobs.slice(0, JOBS_SHOWN);
  return [
    h("ul", null, first.map(item)),
    total > first.length &&
      h(
        "details",
        null,
        h("summary", null, `${count(total - first.length)} more`),
        h("ul", null, jobs.slice(JOBS_SHOWN).map(item)),
        total > jobs.length && h("small", null, `Showing the oldest ${count(jobs.length)} of ${count(total)}.`),
      ),
  ];
}
