// The delivery limits of a queue and of its groups, and their editor.

import { call, get, query, segment } from "./api.js";
import { h, show } from "./dom.js";
import { count, group, pretty } from "./format.js";
import { area, confirm, field, text } from "./forms.js";
import { button, missing, say, section, table } from "./parts.js";
import { watch } from "./watch.js";

/**
 * @typedef {{ ratePerSecond?: number, burst?: number, maxInFlight?: number, weight?: number, priority?: number }} Limit
 * @typedef {Limit & { perKey?: Limit & { separator?: string }, keys?: Record<string, Limit> }} Limits
 * @typedef {{ consumerGroup: string | null, limits: Limits }} Row
 */

/** Named keys that a row lists. */
const KEYS_MAX = 10;
const EXAMPLE = '{"ratePerSecond": 100, "perKey": {"separator": "/", "ratePerSecond": 5, "maxInFlight": 2}}';

/** @param {Limit} limit */
function described({ ratePerSecond, burst, maxInFlight, weight, priority }) {
  const parts = [
    ratePerSecond && `${ratePerSecond} per second`,
    burst && `burst ${count(burst)}`,
    maxInFlight && `${count(maxInFlight)} in flight`,
    weight && `weight ${count(weight)}`,
    priority && `priority ${priority}`,
  ];
  return parts.filter(Boolean).join(", ") || "no limit";
}

/** @param {Limits} limits */
function perKey({ perKey = {}, keys = {} }) {
  const named = Object.entries(keys);
  return [
    described(perKey),
    perKey.separator && h("small", null, `A key ends at "${perKey.separator}".`),
    named.slice(0, KEYS_MAX).map(([name, limit]) => h("small", null, `${name}: ${described(limit)}`)),
    named.length > KEYS_MAX && h("small", null, `and ${count(named.length - KEYS_MAX)} more keys`),
  ];
}

/** @type {(queue: string, consumerGroup: string | null) => string} */
const path = (queue, consumerGroup) => `api/v1/limits/${segment(queue)}${query({ consumerGroup })}`;

/**
 * Opens the editor for a row, or for new limits.
 * @param {string} queue
 * @param {Row | null} row
 * @param {() => void} changed
 */
export function editLimits(queue, row, changed) {
  const scope = row?.consumerGroup ? ` for ${group(row.consumerGroup)}` : "";
  const editor = area("limits", row ? pretty(row.limits) : "", { required: true });
  const fields = /** @type {never[]} */ ([
    !row && field("Consumer group", text("group"), "Leave it empty to limit each group."),
    field("Limits as JSON", editor, `For example: ${EXAMPLE}`),
  ]);
  confirm({
    title: `Limits of ${queue}${scope}`,
    about: "They replace the current limits. A group with limits of its own ignores those of the queue.",
    action: "Save",
    kind: "main",
    fields,
    send: async (/** @type {{ group?: string, limits: string }} */ values) => {
      const options = { body: values.limits, exact: false };
      await call("PUT", path(queue, row?.consumerGroup ?? (values.group || null)), options);
      say(`Saved the limits of ${queue}.`);
      changed();
    },
  });
}

/** @type {(queue: string, row: Row, changed: () => void) => void} */
function remove(queue, { consumerGroup }, changed) {
  confirm({
    title: `Remove the limits of ${consumerGroup ? group(consumerGroup) : queue}?`,
    about: consumerGroup ? "The group gets the limits of the queue." : "Groups without their own limits consume at full speed.",
    action: "Remove",
    send: async () => {
      await call("DELETE", path(queue, consumerGroup));
      say("Removed the limits.");
      changed();
    },
  });
}

/**
 * A section with the limits of a queue. It is hidden while there are none.
 * @param {AbortSignal} life
 * @param {string} queue
 * @param {() => void} changed
 * @returns {{ element: HTMLElement, look: () => void }}
 */
export function limits(life, queue, changed) {
  const element = h("div");
  /** @param {Row} row */
  const actions = (row) =>
    h(
      "div",
      { class: "row-actions" },
      button("Edit", () => editLimits(queue, row, changed), "quiet"),
      button("Remove", () => remove(queue, row, changed), "quiet"),
    );
  /** @type {{ title: unknown, cell: (row: Row) => unknown }[]} */
  const columns = [
    { title: "Group", cell: (row) => (row.consumerGroup ? group(row.consumerGroup) : "each group") },
    { title: "All keys", cell: (row) => described(row.limits) },
    { title: "Each key", cell: (row) => perKey(row.limits) },
    { title: h("span", { class: "unseen" }, "Actions"), cell: actions },
  ];
  const key = (/** @type {Row} */ row) => row.consumerGroup ?? "";
  const look = watch(
    life,
    () => get(`api/v1/limits${query({ queue })}`, { signal: life }),
    (/** @type {{ data?: { limits: Row[] }, failure?: Error }} */ { data, failure }) => {
      if (!data?.limits.length) return show(element);
      const list = table({ label: "Limits", rows: data.limits, key, empty: "", columns });
      return show(element, section("Limits", failure && missing(failure), list));
    },
  );
  return { element, look };
}
