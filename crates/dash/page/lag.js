// Lagging partitions, each with the server's explanation of why it is not moving.

import { get, query } from "./api.js";
import { blockerNotes, unblockButtons } from "./control.js";
import { h, show } from "./dom.js";
import { about, count, group, of } from "./format.js";
import { badge, button, link, missing, section, table, when } from "./parts.js";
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
 * @property {number} redeliveries
 * @property {string} explanation
 * @property {number | null} [offset]
 * @property {import("./control.js").LastError | null} [lastError]
 * @property {string | null} [leaseHolder]
 * @property {number} [expiredLeases]
 *
 * @typedef {{ partitions: Row[], truncated: boolean, note?: string }} LagResponse
 * @typedef {{ queue?: string, consumerGroup?: string, partition?: string }} Scope
 *
 * @typedef {object} Subset The partitions of a key.
 * @property {(partition: string) => boolean} includes
 * @property {() => string[]} fullest Those with a backlog, the largest first.
 */

/** Rows shown at first, and after "Show more". */
const [ROWS_FIRST, ROWS_MAX] = [10, 100];
/** No route filters lag by prefix. A subset is taken from this many rows of the queue, and from requests for this many partitions. */
const [SCAN_ROWS, SCAN_PARTITIONS] = [1000, 20];

/** @type {Record<string, [label: string, kind: string]>} */
const REASONS = {
  leased: ["leased", ""],
  held: ["held", "bad"],
  paused: ["paused", "fair"],
  waiting_for_room: ["waiting for room", "fair"],
  backoff: ["in backoff", "fair"],
  delayed: ["delayed", ""],
  key_delayed: ["key delayed", "fair"],
  max_in_flight: ["at maxInFlight", "fair"],
  rate_limited: ["rate limited", "fair"],
  open_transaction: ["open transaction", "fair"],
  no_consumer: ["not polling", "bad"],
  redelivered: ["redelivered", "bad"],
  ready: ["ready", "good"],
};

/**
 * A section that lists the lagging partitions of a queue, of a group, of one name, or all. `look` refreshes it.
 * @param {AbortSignal} life
 * @param {Scope} scope
 * @param {Subset} [subset]
 * @returns {{ element: HTMLElement, look: () => void }}
 */
export function lagging(life, scope, subset) {
  let limit = ROWS_FIRST;
  let partition = scope.partition ?? "";
  const list = h("div");
  const name = h("input", {
    type: "search",
    placeholder: "Exact partition name",
    "aria-label": "Exact partition name",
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
    () => (subset && !partition ? loadSubset(scope, subset, limit, life) : load({ ...scope, partition, limit }, life)),
    (/** @type {{ data?: LagResponse, failure?: Error }} */ { data, failure }) => {
      form.hidden = subset !== undefined || scope.partition !== undefined || (!partition && !data?.partitions.length && name.value === "");
      if (failure || !data) return show(list, missing(failure));
      return show(
        list,
        rows(data.partitions, scope, partition ? `No lag found in ${partition}.` : "No partition is lagging.", look),
        data.truncated &&
          h(
            "p",
            { class: "note" },
            `Showing the first ${count(data.partitions.length)}. `,
            limit < ROWS_MAX && button("Show more", more, "quiet"),
          ),
        data.note && h("p", { class: "note" }, data.note),
      );
    },
  );
  form.hidden = true;
  return { element: section(subset ? "Errors and lag" : "Lagging partitions", form, list), look };
}

/** @type {(parameters: Scope & { limit: number }, signal: AbortSignal) => Promise<LagResponse>} */
const load = (parameters, signal) => get(`api/v1/resources/partition-lag${query(parameters)}`, { signal });

/**
 * The rows of a subset, those with an error first.
 * @type {(scope: Scope, subset: Subset, limit: number, signal: AbortSignal) => Promise<LagResponse>}
 */
async function loadSubset(scope, { includes, fullest }, limit, signal) {
  const oldest = await load({ ...scope, limit: SCAN_ROWS }, signal);
  const lagged = oldest.truncated ? fullest() : [];
  const asked = lagged.slice(0, SCAN_PARTITIONS);
  const answers = await Promise.all(asked.map((partition) => load({ ...scope, partition, limit: ROWS_MAX }, signal)));
  const found = [
    ...oldest.partitions.filter((row) => includes(row.partition) && !asked.includes(row.partition)),
    ...answers.flatMap((answer) => answer.partitions),
  ];
  const hasError = (/** @type {Row} */ row) => Number(Boolean(row.lastError || row.expiredLeases));
  found.sort((a, b) => hasError(b) - hasError(a) || b.lagSeconds - a.lagSeconds);
  const note =
    lagged.length > asked.length
      ? `Only the key's ${SCAN_PARTITIONS} largest backlogs and the queue's ${count(SCAN_ROWS)} oldest were checked. Other partitions may have errors too.`
      : undefined;
  return { partitions: found.slice(0, limit), truncated: found.length > limit, note };
}

/**
 * @param {Row[]} partitions
 * @param {Scope} scope
 * @param {string} empty
 * @param {() => void} changed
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
    { title: "Why is it not moving?", cell: (row) => [reason(row), blockerNotes(row), unblockButtons(row, changed)] },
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

/** @param {Row} row */
function reason({ reason: code, until, redeliveries, explanation }) {
  const [label, kind] = Object.hasOwn(REASONS, code) ? REASONS[code] : [code, ""];
  return [
    badge(label, kind),
    until && [" · ends ", when(until)],
    redeliveries > 0 && ` · ${of(redeliveries, "redelivery", "redeliveries")}`,
    h("small", null, explanation),
  ];
}
