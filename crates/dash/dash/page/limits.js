// The limits of a queue, of its groups and of its keys, and their editors.

import { Failure, call, get, query, read, segment } from "./api.js";
import { h, show } from "./dom.js";
import { count, group, pretty } from "./format.js";
import { area, confirm, field, text } from "./forms.js";
import { keyLink } from "./key.js";
import { button, missing, say, section, table } from "./parts.js";
import { watch } from "./watch.js";

/**
 * @typedef {{ ratePerSecond?: number, burst?: number, maxInFlight?: number, maxBacklog?: number, weight?: number, priority?: number }} Limit
 * @typedef {Limit & { perKey?: Limit & { separator?: string, share?: string }, keys?: Record<string, Limit> }} Limits
 * @typedef {{ consumerGroup: string | null, limits: Limits }} Row
 * @typedef {import("./key.js").Key} Key
 */

/** Named keys that a row lists. */
const KEYS_MAX = 10;
const EXAMPLE = '{"ratePerSecond": 100, "perKey": {"separator": "/", "share": "time", "ratePerSecond": 5, "maxInFlight": 2, "maxBacklog": 10000}}';

/** @param {Limit} limit */
function described({ ratePerSecond, burst, maxInFlight, maxBacklog, weight, priority }) {
  const parts = [
    ratePerSecond && `${ratePerSecond} per second`,
    burst && `burst ${count(burst)}`,
    maxInFlight && `${count(maxInFlight)} in flight`,
    maxBacklog !== undefined && `backlog cap ${count(maxBacklog)}`,
    weight && `weight ${count(weight)}`,
    priority && `priority ${priority}`,
  ];
  return parts.filter(Boolean).join(", ") || "no limit";
}

/** @type {(limits: Limits, name: string) => Limit} */
const ownLimit = ({ keys = {} }, name) => (Object.hasOwn(keys, name) ? keys[name] : {});

/**
 * What applies to a key, including what it inherits. A key with a rate of its own does not inherit the burst.
 * @type {(limits: Limits, name: string) => Limit}
 */
export function limitOfKey(limits, name) {
  const own = ownLimit(limits, name);
  return { ...limits.perKey, ...(own.ratePerSecond !== undefined && { burst: undefined }), ...own };
}

/**
 * @param {Limits} limits
 * @param {(name: string) => unknown} shown
 */
function perKey({ perKey = {}, keys = {} }, shown) {
  const named = Object.entries(keys);
  return [
    described(perKey),
    perKey.separator && h("small", null, `A customer key ends at "${perKey.separator}".`),
    (perKey.share || perKey.separator) && h("small", null, perKey.share === "time" ? "Customer keys share the workers' time." : "Customer keys share the messages."),
    named.slice(0, KEYS_MAX).map(([name, limit]) => h("small", null, shown(name), `: ${described(limit)}`)),
    named.length > KEYS_MAX && h("small", null, `and ${count(named.length - KEYS_MAX)} more customer keys`),
  ];
}

/** @type {(queue: string, consumerGroup: string | null) => string} */
const path = (queue, consumerGroup) => `api/v1/limits/${segment(queue)}${query({ consumerGroup })}`;

/**
 * The stored document, with the digits of its numbers intact; `{}` if the queue does not exist.
 * @type {(queue: string, consumerGroup: string | null) => Promise<Limits>}
 */
const stored = (queue, consumerGroup) => {
  const missed = (/** @type {{ status?: number }} */ failure) => (failure.status === 404 ? {} : Promise.reject(failure));
  return get(path(queue, consumerGroup), { exact: true }).catch(missed);
};

/** @type {(value: unknown) => Map<string, unknown> | undefined} The fields of an object. An exact number is none. */
const fieldsOf = (value) => (value && Object.getPrototypeOf(value) === Object.prototype ? new Map(Object.entries(value)) : undefined);

/**
 * The merge patch between two documents. It names single fields, so it keeps what others have added meanwhile.
 * @type {(before: unknown, after: unknown) => unknown}
 */
function difference(before, after) {
  const [old, wanted] = [fieldsOf(before), fieldsOf(after ?? {})];
  if (!old?.size || !wanted) return after ?? null;
  const names = [...new Set([...old.keys(), ...wanted.keys()])].filter((name) => JSON.stringify(old.get(name)) !== JSON.stringify(wanted.get(name)));
  return Object.fromEntries(names.map((name) => [name, difference(old.get(name), wanted.get(name))]));
}

/** @type {(queue: string, consumerGroup: string | null, patch: unknown) => Promise<void>} Sends a merge patch. */
async function change(queue, consumerGroup, patch) {
  const options = { body: patch, exact: false };
  await call("PATCH", path(queue, consumerGroup), options);
}

/**
 * Opens the editor for a row, or for new limits. Those start from the queue's, so that saving drops no cap unseen.
 * @param {string} queue
 * @param {Row | null} row
 * @param {() => void} changed
 */
export async function editLimits(queue, row, changed) {
  const owner = row?.consumerGroup ?? null;
  let current = "";
  try {
    current = pretty(await stored(queue, owner));
  } catch (failure) {
    if (!(failure instanceof Failure)) throw failure;
    say(failure.message, "bad");
    return;
  }
  const scope = row?.consumerGroup ? ` for ${group(row.consumerGroup)}` : "";
  const editor = area("limits", row || current !== "{}" ? current : "", { required: true });
  const fields = /** @type {never[]} */ ([
    !row && field("Consumer group", text("group"), "Leave it empty to limit each group. A named group gets exactly the limits below."),
    field("Limits as JSON", editor, owner ? undefined : `For example: ${EXAMPLE}`),
  ]);
  confirm({
    title: `Limits of ${queue}${scope}`,
    about: [
      "Saving changes only the fields that you edit. A group with limits of its own ignores those of the queue.",
      'Set perKey.share to "time", so that a customer key with slow jobs cannot take most of the workers. The default is "messages".',
      "maxBacklog refuses pushes, so it applies to all groups. A group's own limits cannot have it.",
    ],
    action: "Save",
    kind: "main",
    fields,
    send: async (/** @type {{ group?: string, limits: string }} */ values) => {
      const consumerGroup = owner ?? (values.group || null);
      const edited = read(values.limits, true);
      // The node explains what is wrong with a text that is no JSON object.
      const options = { body: values.limits, exact: false };
      if (consumerGroup !== owner || !fieldsOf(edited)) await call("PUT", path(queue, consumerGroup), options);
      else await change(queue, owner, difference(read(current, true), edited));
      say(`Saved the limits of ${queue}.`);
      changed();
    },
  });
}

/**
 * Opens the editor for the `maxBacklog` of one key.
 * @param {Key} key
 * @param {Limits} limits The queue's.
 * @param {() => void} changed
 */
export function capKey({ queue, name }, limits, changed) {
  const inherited = limits.perKey?.maxBacklog;
  const range = { type: "number", min: "0", max: String(Number.MAX_SAFE_INTEGER) };
  const input = text("cap", String(ownLimit(limits, name).maxBacklog ?? ""), range);
  const otherwise = inherited === undefined ? "no cap" : `the cap of each customer key, ${count(inherited)}`;
  confirm({
    title: `Backlog cap of ${name}`,
    about: "A push that would take the key's unconsumed messages beyond the cap is refused. Stored messages stay.",
    action: "Save",
    kind: "main",
    fields: /** @type {never[]} */ ([field("maxBacklog", input, `0 refuses every push. Leave it empty for ${otherwise}.`)]),
    send: async (/** @type {{ cap: string }} */ { cap }) => {
      await change(queue, null, { keys: { [name]: { maxBacklog: cap === "" ? null : Number(cap) } } });
      say(cap === "" ? `Removed the cap of ${name}.` : `Saved the cap of ${name}.`);
      changed();
    },
  });
}

/**
 * A table of the limits that apply to one key.
 * @param {Key} key
 * @param {Limits} limits The queue's.
 * @param {Row[]} all The queue's rows, for the groups with limits of their own.
 */
export function keyLimits({ name, separator }, limits, all) {
  const groups = all.filter((row) => row.consumerGroup);
  /** @param {Row} row */
  const ofKey = (row) =>
    row.limits.perKey?.separator === separator || !(row.limits.perKey || row.limits.keys)
      ? described(limitOfKey(row.limits, name))
      : "Not shown: this group has another separator, and so other customer keys.";
  /** @type {{ title: string, cell: (row: Row) => unknown }[]} */
  const columns = [
    { title: "Group", cell: (row) => (row.consumerGroup ? group(row.consumerGroup) : "each group") },
    { title: "This customer key", cell: ofKey },
    { title: "All customer keys together", cell: (row) => described(row.limits) },
  ];
  const key = (/** @type {Row} */ row) => row.consumerGroup ?? "";
  return [
    table({ label: "Limits", rows: [{ consumerGroup: null, limits }, ...groups], key, empty: "", columns }),
    groups.length > 0 && h("p", { class: "note" }, "A group's own limits replace those of each group. Backlog caps apply regardless."),
  ];
}

/** @type {(queue: string, row: Row, changed: () => void) => void} */
function remove(queue, { consumerGroup }, changed) {
  confirm({
    title: `Remove the limits of ${consumerGroup ? group(consumerGroup) : queue}?`,
    about: consumerGroup
      ? "The group gets the limits of the queue."
      : "Groups without their own limits consume at full speed, and the separator, every key's limits and all backlog caps are removed.",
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
  /** @type {string | undefined} */
  let separator;
  /** The page of a key uses the queue's separator, so a group with another one gets no links. */
  const named = (/** @type {Row} */ row) => (/** @type {string} */ name) =>
    row.limits.perKey?.separator === separator ? keyLink(name, queue, name) : name;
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
    { title: "All customer keys", cell: (row) => described(row.limits) },
    { title: "Each customer key", cell: (row) => perKey(row.limits, named(row)) },
    { title: h("span", { class: "unseen" }, "Actions"), cell: actions },
  ];
  const key = (/** @type {Row} */ row) => row.consumerGroup ?? "";
  const look = watch(
    life,
    () => get(`api/v1/limits${query({ queue })}`, { signal: life }),
    (/** @type {{ data?: { limits: Row[] }, failure?: Error }} */ { data, failure }) => {
      if (!data?.limits.length) return show(element);
      separator = data.limits.find((row) => !row.consumerGroup)?.limits.perKey?.separator;
      const list = table({ label: "Limits", rows: data.limits, key, empty: "", columns });
      return show(element, section("Limits", failure && missing(failure), list));
    },
  );
  return { element, look };
}
