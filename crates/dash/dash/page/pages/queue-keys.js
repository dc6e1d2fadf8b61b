// The keys of all queues: the backlog of each, and what holds it.

import { get, query } from "../api.js";
import { pages, queueNames, share } from "../browse.js";
import { blockerNotes } from "../control.js";
import { h } from "../dom.js";
import { UNKNOWN, about, count, group, of, percent, span } from "../format.js";
import { choice, known, label, text, values } from "../forms.js";
import { keyLink } from "../key.js";
import { reasonBadge } from "../lag.js";
import { badge, bar, head, link, table } from "../parts.js";
import { when, withTimes } from "../time.js";

/**
 * @typedef {object} Row
 * @property {string} queue
 * @property {string} key
 * @property {string} separator Empty if the row is a partition of a queue without keys.
 * @property {number} partitions
 * @property {number} heldPartitions
 * @property {number} deadLetters
 * @property {number} backlog
 * @property {number} inFlight
 * @property {number} oldestWaitSeconds
 * @property {boolean} needsAttention
 * @property {boolean} paused
 * @property {string | null} reason
 * @property {string | null} explanation
 * @property {string | null} consumerGroup
 * @property {import("../control.js").LastError | null} lastError
 * @property {number | null} ratePerSecond
 * @property {number | null} maxInFlight
 * @property {number | null} maxBacklog
 * @property {string | null} lastRefusedAt
 * @property {string | null} [queueFilledBy]
 * @property {number | null} [workerShare]
 * @property {number | null} [jobSeconds]
 * @property {number | null} [failureRate]
 * @property {number} [recentAttempts]
 * @property {boolean} [workersBusy]
 *
 * @typedef {{ total: number, incomplete: boolean, statsAge: number, keylessSpreadQueues?: string[] }} Summary
 */

export const title = () => "Customer keys";

const LIMIT = 50;
const ORDERS = [
  ["attention", "Needs attention"],
  ["backlog", "Largest backlog"],
  ["wait", "Longest wait"],
  ["share", "Share of workers"],
  ["key", "Name"],
];
const KEYLESS = "has spread jobs without a customer key. Each of their partitions counts as one, so they crowd out the real customer keys. Push them with a customer key.";
const EMPTY = "No customer keys found. A queue has them once its limits have a perKey.separator. Without one, only its held and failing partitions are listed.";

/** @type {{ title: string, cell: (row: Row) => unknown, number?: boolean, more?: boolean, extra?: boolean }[]} */
const COLUMNS = [
  { title: "Customer key", cell: name },
  { title: "Backlog", number: true, cell: (row) => count(row.backlog) },
  { title: "Oldest wait", number: true, more: true, cell: (row) => (row.backlog > 0 ? about(row.oldestWaitSeconds) : UNKNOWN) },
  { title: "Workers", number: true, more: true, cell: (row) => bar(percent(row.workerShare), row.workerShare) },
  { title: "Failure rate", number: true, more: true, cell: failureRate },
  { title: "Job time", number: true, more: true, cell: (row) => span(row.jobSeconds) },
  { title: "Limit", extra: true, cell: limit },
  { title: "Cap", number: true, extra: true, cell: (row) => count(row.maxBacklog) },
  { title: "Reason", cell: reason },
];

/**
 * @param {HTMLElement} root
 * @param {string[]} names
 * @param {AbortSignal} life
 * @param {{ search?: string, sort?: string }} given
 */
export function open(root, [queue = ""], life, given) {
  const queues = known("queue", queue, { placeholder: "All queues" });
  const filters = h(
    "form",
    { class: "filters wide" },
    label("Queue", queues.input, queues.list),
    label("Customer key contains", text("search", given.search)),
    label("Sort by", choice("sort", ORDERS, given.sort ?? "attention")),
    h("button", { class: "main" }, "Search"),
  );
  // A refresh must not use what is still being typed.
  let asked = values(filters);
  /** @type {(offset: number | undefined, signal: AbortSignal) => Promise<object>} */
  const load = async (offset = 0, signal) => {
    const page = await get(`api/v1/resources/keys${query({ ...asked, partitions: true, limit: LIMIT, offset })}`, { signal });
    return { ...page, rows: page.keys, next: page.truncated ? offset + LIMIT : undefined };
  };
  const list = pages(life, load, draw);
  filters.onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    asked = values(filters);
    share("queue-keys", [asked.queue], { search: asked.search, sort: asked.sort });
    list.again();
  };
  root.append(head("Customer keys", "Each customer's backlog, failures and share of the workers. Customers that need attention come first, and then those with dead letters."), filters, list.element);
  queueNames(life, queues.fill);
  list.again();
}

/** @type {(rows: Row[], summary: Summary) => unknown} */
function draw(rows, { total, incomplete, statsAge, keylessSpreadQueues = [] }) {
  const key = (/** @type {Row} */ row) => JSON.stringify([row.queue, row.key]);
  const age = statsAge > 0 ? `, counted ${span(statsAge)} ago` : "";
  const more = incomplete ? " A queue has too many customer keys to list. All that are held or failing are included." : "";
  return [
    keylessSpreadQueues.map((queue) => h("p", { class: "fair" }, `Queue ${queue} ${KEYLESS}`)),
    h("div", { class: "lag keys" }, table({ label: "Customer keys", rows, key, empty: EMPTY, columns: COLUMNS })),
    total > 0 && h("p", { class: "note" }, `${of(total, "key")}${age}.${more}`),
  ];
}

/** @param {Row} row */
function name({ queue, key, separator, needsAttention, failureRate, jobSeconds, workerShare }) {
  const isPartition = separator === "";
  return [
    isPartition ? link(key, "partitions", queue, key) : keyLink(key || "(empty key)", queue, key),
    h("small", null, isPartition ? `Partition of ${queue}` : queue),
    needsAttention && h("small", { class: "flag" }, "Needs attention"),
    typeof failureRate === "number" && h("small", { class: "less" }, `${percent(failureRate)} failed`),
    typeof jobSeconds === "number" && h("small", { class: "less" }, `${span(jobSeconds)} per job`),
    typeof workerShare === "number" && h("small", { class: "less" }, `${percent(workerShare)} of workers`),
  ];
}

/** @param {Row} row */
function failureRate({ failureRate: rate, recentAttempts }) {
  return [percent(rate), typeof rate === "number" && h("small", null, `of last ${count(recentAttempts)}`)];
}

/** @param {Row} row */
function limit({ ratePerSecond, maxInFlight }) {
  const parts = [ratePerSecond && `${ratePerSecond} per second`, maxInFlight && `${count(maxInFlight)} in flight`];
  return parts.filter(Boolean).join(", ") || UNKNOWN;
}

/** @param {Row} row */
function reason(row) {
  const code = row.reason ?? (row.paused ? "paused" : null);
  return [
    code ? reasonBadge({ ...row, reason: code }) : badge("no backlog", row.needsAttention || row.deadLetters > 0 ? "" : "good"),
    row.consumerGroup && ` · ${group(row.consumerGroup)}`,
    row.heldPartitions > 0 && ` · ${of(row.heldPartitions, "held partition")}`,
    row.deadLetters > 0 && [" ", badge(of(row.deadLetters, "dead letter"), "bad")],
    row.explanation && h("small", null, withTimes(row.explanation)),
    row.lastRefusedAt && h("small", null, "A push was refused ", when(row.lastRefusedAt), "."),
    blockerNotes(row),
  ];
}
