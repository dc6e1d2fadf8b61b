// Lagging partitions, each with the server's explanation of why it is not moving.

import { get, query, segment } from "./api.js";
import { blockerNotes, unblockButtons } from "./control.js";
import { h, show } from "./dom.js";
import { about, count, group, of } from "./format.js";
import { jobLink } from "./job.js";
import { keyOf, scopeOf } from "./key.js";
import { badge, button, link, missing, section, table } from "./parts.js";
import { when, withTimes } from "./time.js";
import { watch } from "./watch.js";

/**
 * @typedef {object} Row
 * @property {string} queue
 * @property {string} consumerGroup
 * @property {string} partition
 * @property {number} lag
 * @property {number} lagSeconds
 * @property {string} reason
 * @property {string | null} until
 * @property {number} redeliveries Includes those after a key delay.
 * @property {number} [keyDelays]
 * @property {number} [failures]
 * @property {string} explanation
 * @property {number | null} [offset]
 * @property {string} [transactionId] Only if the job has failed or was redelivered.
 * @property {import("./control.js").LastError | null} [lastError]
 * @property {string | null} [leaseHolder]
 * @property {number} [expiredLeases]
 * @property {boolean} [workersBusy]
 * @property {boolean} [waitRequested] The handler asked for this backoff without an error.
 *
 * @typedef {{ partitions: Row[], truncated: boolean }} LagResponse
 * @typedef {{ queue?: string, consumerGroup?: string, key?: string, partition?: string, partitionPrefix?: string }} Scope
 */

/** Rows shown at first, and after "Show more". */
const [ROWS_FIRST, ROWS_MAX] = [10, 100];

/** @type {Record<string, [label: string, kind: string]>} */
const REASONS = {
  leased: ["leased", ""],
  held: ["held", "bad"],
  paused: ["paused", "fair"],
  waiting_for_room: ["waiting for room", "fair"],
  backoff: ["in backoff", "fair"],
  delayed: ["delayed", ""],
  key_delayed: ["customer delayed", "fair"],
  max_in_flight: ["at maxInFlight", "fair"],
  rate_limited: ["rate limited", "fair"],
  stopped: ["starts no jobs", "bad"],
  open_transaction: ["open transaction", "fair"],
  no_consumer: ["not polling", "bad"],
  redelivered: ["redelivered", "bad"],
  ready: ["ready", "good"],
};

/**
 * A section that lists the lagging partitions of a queue, of a group, of one name, or all. `look` refreshes it.
 * @param {AbortSignal} life
 * @param {Scope} scope
 * @param {string} [title]
 * @returns {{ element: HTMLElement, look: () => void }}
 */
export function lagging(life, scope, title = "Lagging partitions") {
  const isNarrow = Boolean(scope.key ?? scope.partition ?? scope.partitionPrefix);
  const hint = scope.queue === undefined ? "Exact partition name" : "Customer key or exact partition name";
  let limit = ROWS_FIRST;
  let partition = scope.partition ?? "";
  const list = h("div");
  const name = h("input", {
    type: "search",
    placeholder: hint,
    "aria-label": hint,
    spellcheck: "false",
    oninput: () => name.value === "" && filter(),
  });
  const form = h("form", { class: "filters" }, name, h("button", null, "Filter"));
  const filter = () => {
    partition = name.value;
    look();
  };
  form.onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    filter();
  };
  const more = () => {
    limit = ROWS_MAX;
    look();
  };
  /** @type {() => void} */
  const look = watch(
    life,
    async () => load({ ...scope, ...(!isNarrow && (await named(scope.queue, partition, life))), limit }, life),
    (/** @type {{ data?: LagResponse, failure?: Error }} */ { data, failure }) => {
      form.hidden = isNarrow || (!partition && !data?.partitions.length && name.value === "");
      if (failure || !data) return show(list, missing(failure));
      return show(
        list,
        rows(data.partitions, scope, partition ? `No lag found in ${isNarrow || !scope.queue ? "the partition " : ""}${partition}.` : "No partition is lagging.", look),
        data.truncated &&
          h(
            "p",
            { class: "note" },
            `Showing the first ${count(data.partitions.length)}. `,
            limit < ROWS_MAX && button("Show more", more, "quiet"),
          ),
      );
    },
  );
  form.hidden = true;
  return { element: section(title, form, list), look };
}

/**
 * A section with the partitions whose next job has failed or was redelivered.
 * @param {AbortSignal} life
 */
export function failing(life) {
  const list = h("div");
  watch(
    life,
    () => load({ limit: ROWS_MAX }, life),
    (/** @type {{ data?: LagResponse, failure?: Error }} */ { data, failure }) => {
      if (failure || !data) return show(list, missing(failure));
      const found = data.partitions.filter((row) => !row.waitRequested && (row.lastError || row.expiredLeases || row.redeliveries));
      const isPartial = data.truncated || found.length > ROWS_FIRST;
      return show(
        list,
        rows(found.slice(0, ROWS_FIRST), {}, "No failing partitions found."),
        h("p", { class: "note" }, isPartial && "Showing only the most urgent. ", link("All lagging partitions", "consumers")),
      );
    },
  );
  return section("Failing partitions", list);
}

/** @param {Row} row */
const blockingJob = ({ transactionId, queue, partition }) =>
  transactionId && h("p", null, "Job ", jobLink(transactionId, { transactionId, queue, partition }));

/** @type {(parameters: Scope & { limit: number }, signal: AbortSignal) => Promise<LagResponse>} */
const load = (parameters, signal) => get(`api/v1/resources/partition-lag${query(parameters)}`, { signal });

/**
 * What a typed name selects: the key, if it is one in this queue, and otherwise the partition.
 * @type {(queue: string | undefined, name: string, signal: AbortSignal) => Promise<Scope | undefined>}
 */
async function named(queue, name, signal) {
  if (queue === undefined || name === "") return { partition: name };
  const separator = (await get(`api/v1/limits/${segment(queue)}`, { signal })).perKey?.separator;
  return keyOf(name, separator) === name ? scopeOf({ queue, name, separator }) : { partition: name };
}

/**
 * @param {Row[]} partitions
 * @param {Scope} scope
 * @param {string} empty
 * @param {() => void} [changed] Without it, the rows have no actions.
 */
function rows(partitions, scope, empty, changed) {
  /** @type {{ title: string, cell: (row: Row) => unknown, number?: boolean, more?: boolean }[]} */
  const columns = [
    {
      title: "Partition",
      cell: (row) => [
        link(row.partition, "partitions", row.queue, row.partition),
        scope.queue === undefined && h("small", null, row.queue),
        scope.consumerGroup === undefined && h("small", { class: "less" }, group(row.consumerGroup)),
      ],
    },
    { title: "Lag", number: true, cell: (row) => count(row.lag) },
    { title: "Time lag", number: true, more: true, cell: (row) => about(row.lagSeconds) },
    { title: "Why is it not moving?", cell: (row) => [reason(row), blockingJob(row), blockerNotes(row), changed && unblockButtons(row, changed)] },
  ];
  if (scope.consumerGroup === undefined) {
    columns.splice(1, 0, {
      title: "Group",
      more: true,
      cell: (row) => link(group(row.consumerGroup), "consumers", row.consumerGroup),
    });
  }
  const key = (/** @type {Row} */ row) => JSON.stringify([row.queue, row.consumerGroup, row.partition]);
  return h("div", { class: "lag" }, table({ label: "Lagging partitions", rows: partitions, key, empty, columns }));
}

/** @param {{ reason: string, workersBusy?: boolean, waitRequested?: boolean }} row */
export function reasonBadge({ reason: code, workersBusy, waitRequested }) {
  if (workersBusy) return badge("workers busy", "fair");
  if (waitRequested) return badge("wait requested");
  return Object.hasOwn(REASONS, code) ? badge(...REASONS[code]) : badge(code);
}

/** @param {Row} row */
function reason(row) {
  const { until, redeliveries, keyDelays = 0, explanation } = row;
  return [
    reasonBadge(row),
    until && [" · ends ", when(until)],
    redeliveries > keyDelays && ` · ${of(redeliveries - keyDelays, "redelivery", "redeliveries")}`,
    h("small", null, withTimes(explanation)),
  ];
}
