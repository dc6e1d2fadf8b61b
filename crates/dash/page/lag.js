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
 * @typedef {{ partitions: Row[], truncated: boolean }} LagResponse
 * @typedef {{ queue?: string, consumerGroup?: string, partition?: string }} Scope
 */

/** Rows shown at first, and after "Show more". */
const [ROWS_FIRST, ROWS_MAX] = [10, 100];

/** @type {Record<string, [label: string, kind: string]>} */
const REASONS = {
  leased: ["leased", ""],
  held: ["held", "bad"],
  paused: ["paused", "fair"],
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
 * @returns {{ element: HTMLElement, look: () => void }}
 */
export function lagging(life, scope) {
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
    () => get(`api/v1/resources/partition-lag${query({ ...scope, partition, limit })}`, { signal: life }),
    (/** @type {{ data?: LagResponse, failure?: Error }} */ { data, failure }) => {
      form.hidden = scope.partition !== undefined || (!partition && !data?.partitions.length && name.value === "");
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
      );
    },
  );
  form.hidden = true;
  return { element: section("Lagging partitions", form, list), look };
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
