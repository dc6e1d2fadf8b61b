// One key: its backlog, limits, errors and dead letters, and the actions that cap, export or remove its work.

import { Failure, get, query, segment } from "../api.js";
import { pages } from "../browse.js";
import { pauses } from "../control.js";
import { h, show } from "../dom.js";
import { exportKey } from "../export.js";
import { count, of } from "../format.js";
import { covers, keyOf, keyText, onlyPartition, scopes } from "../key.js";
import { lagging } from "../lag.js";
import { capKey, keyLimits, limitOfKey } from "../limits.js";
import { bar, button, figure, figures, head, link, missing, part, section, table, to } from "../parts.js";
import { cancelInKey, erase, erasures, purge } from "../removal.js";
import { watch } from "../watch.js";
import { letters } from "./letters.js";

/**
 * @typedef {import("../key.js").Key} Key
 * @typedef {import("../limits.js").Limits} Limits
 * @typedef {import("../limits.js").Row} LimitsRow
 * @typedef {{ partition: string, pending: number, processing: number }} Depth `pending` includes `processing`.
 * @typedef {{ key: Key, limits: Limits, rows: LimitsRow[], partitions: Depth[], listed: number, isPartial: boolean }} State
 */

const PARTITIONS_SHOWN = 25;
const LETTERS_SHOWN = 50;
/** No route filters dead letters by prefix, so one step reads up to this many pages of the queue's. */
const [SCAN_PAGES, SCAN_LIMIT] = [10, 500];

/** @param {string[]} names */
export const title = ([queue, name]) => `Key ${name} of ${queue}`;

/**
 * @param {HTMLElement} root
 * @param {string[]} names
 * @param {AbortSignal} life
 * @param {{ erasures?: string }} given
 */
export function open(root, [queue, name], life, given) {
  /** @type {State} */
  let state;
  /** @type {{ separator?: string, end: AbortController, look: () => void } | undefined} */
  let details;
  const ids = given.erasures?.split(",").filter(Boolean) ?? [];
  const erasing = erasures(life, ids);
  const refresh = () => {
    look();
    details?.look();
  };
  const begun = (/** @type {string} */ id) => {
    if (life.aborted) return;
    ids.push(id);
    history.replaceState(null, "", to("key", queue, name) + query({ erasures: ids.join(",") }));
    erasing.look();
    refresh();
  };
  const actions = [
    button("Set cap", () => capKey(state.key, state.limits, refresh)),
    button("Export", () => exportKey(state.key)),
    button("Cancel a message", () => cancelInKey(state.key, refresh)),
    button("Purge", () => purge(state.key, refresh), "danger"),
    button("Erase", () => erase(state.key, begun), "danger"),
  ];
  const [extent, numbers, limits, places, dead] = [h("span"), h("div"), h("div"), h("div"), h("div")];
  const errors = h("div", { class: "sections" });
  const sections = [section("Limits", limits), errors, section("Partitions", places), section("Dead letters", dead)];
  const about = h("span", null, "Key of ", link(queue, "queues", queue), extent);
  root.append(head(name || "(empty key)", about, ...actions), numbers, erasing.element, ...sections);

  /** These depend on which partitions the key has, so another separator replaces them. */
  const openDetails = (/** @type {Key} */ key) => {
    details?.end.abort();
    const end = new AbortController();
    const signal = AbortSignal.any([life, end.signal]);
    const partition = onlyPartition(key);
    const includes = (/** @type {string} */ each) => covers(key, each);
    const fullest = () => state.partitions.filter((row) => row.pending > 0).map((row) => row.partition);
    const paused = pauses(signal, { queue, partition }, refresh, includes);
    const lag = lagging(signal, { queue, partition }, { includes, fullest });
    const list = pages(signal, (/** @type {number | undefined} */ offset) => loadLetters(key, offset, signal), drawLetters);
    errors.replaceChildren(paused.element, lag.element);
    dead.replaceChildren(list.element);
    list.again();
    details = { separator: key.separator, end, look: () => [paused.look, lag.look, list.again].forEach((each) => each()) };
  };
  /** @type {(rows: unknown[], answer: { note?: string }) => unknown} */
  const drawLetters = (rows, { note }) => [(rows.length > 0 || !note) && letters(rows, refresh), note && h("p", { class: "note" }, note)];

  const reveal = (/** @type {boolean} */ isShown) => {
    for (const each of [extent, ...actions, ...sections]) each.hidden = !isShown;
  };
  reveal(false);
  /** @type {() => void} */
  const look = watch(
    life,
    () => load(queue, name, life),
    (/** @type {{ data?: State, failure?: Failure & { status: number } }} */ { data, failure }) => {
      if (!data || failure?.status === 404) {
        reveal(false);
        return show(numbers, missing(failure));
      }
      const { key } = data;
      // The address has the name of one of the key's partitions.
      if (!covers(key, name)) return location.replace(to("key", queue, keyOf(name, key.separator)));
      state = data;
      reveal(true);
      show(extent, `: ${keyText(key)}`);
      part(numbers, { data, failure }, totals);
      show(limits, keyLimits(key, data.limits, data.rows));
      show(places, partitionTable(data));
      if (!details || details.separator !== key.separator) openDetails(key);
    },
  );
}

/** @type {(queue: string, name: string, signal: AbortSignal) => Promise<State>} */
async function load(queue, name, signal) {
  // The list of all limits can be truncated, so it must not decide which partitions a purge covers.
  const [limits, list, depth] = await Promise.all([
    get(`api/v1/limits/${segment(queue)}`, { signal }),
    get(`api/v1/limits${query({ queue })}`, { signal }),
    get(`api/v1/resources/queues/${segment(queue)}/depth`, { signal }),
  ]);
  const key = { queue, name, separator: limits.perKey?.separator };
  if (scopes(key).length === 0) throw new Failure(404, "No partition can have this key.");
  /** @type {Depth[]} */
  const all = depth.partitions;
  const partitions = all.filter((row) => covers(key, row.partition));
  partitions.sort((a, b) => b.pending - a.pending || (a.partition < b.partition ? -1 : 1));
  const isFound = onlyPartition(key) !== undefined && partitions.length > 0;
  return { key, limits, rows: list.limits, partitions, listed: all.length, isPartial: Boolean(depth.partitionsTruncated) && !isFound };
}

/** @param {State} state */
function totals({ key, limits, partitions, listed, isPartial }) {
  const backlog = partitions.reduce((sum, row) => sum + row.pending, 0);
  const leased = partitions.reduce((sum, row) => sum + row.processing, 0);
  const { maxBacklog } = limitOfKey(limits, key.name);
  const shown = (/** @type {number} */ value) => `${isPartial ? "≥ " : ""}${count(value)}`;
  return [
    figures(
      figure("Backlog", shown(backlog)),
      figure("Cap", maxBacklog === undefined ? "none" : count(maxBacklog), maxBacklog !== undefined && backlog >= maxBacklog && "full"),
      figure("Pending", shown(backlog - leased)),
      figure("In flight", shown(leased)),
      figure("Partitions", shown(partitions.length)),
    ),
    isPartial && h("p", { class: "note" }, `The broker lists only ${count(listed)} of the queue's partitions, so the key may have more.`),
  ];
}

/** @param {State} state */
function partitionTable({ key: { queue }, partitions }) {
  const most = partitions[0]?.pending;
  /** @type {{ title: unknown, cell: (row: Depth) => unknown, number?: boolean, more?: boolean }[]} */
  const columns = [
    { title: "Partition", cell: (row) => link(row.partition, "partitions", queue, row.partition) },
    { title: "Backlog", number: true, cell: (row) => bar(count(row.pending), row.pending / most) },
    { title: "In flight", number: true, more: true, cell: (row) => count(row.processing) },
    {
      title: h("span", { class: "unseen" }, "Actions"),
      cell: (row) => h("div", { class: "row-actions" }, link("Browse messages", "messages", queue, row.partition)),
    },
  ];
  const key = (/** @type {Depth} */ row) => row.partition;
  return [
    table({ label: "Partitions", rows: partitions.slice(0, PARTITIONS_SHOWN), key, empty: "No partitions found.", columns }),
    partitions.length > PARTITIONS_SHOWN &&
      h("p", { class: "note" }, `Showing the top ${PARTITIONS_SHOWN} of ${of(partitions.length, "partition")} by backlog.`),
  ];
}

/**
 * One page of the key's dead letters, newest first.
 * @param {Key} key
 * @param {number | undefined} start The offset in the list that the broker returns.
 * @param {AbortSignal} signal
 */
async function loadLetters(key, start = 0, signal) {
  const partition = onlyPartition(key);
  const limit = partition === undefined ? SCAN_LIMIT : LETTERS_SHOWN;
  const rows = [];
  let [offset, total] = [start, Infinity];
  for (let sent = 0; sent < SCAN_PAGES && offset < total && rows.length < LETTERS_SHOWN; sent += 1) {
    const page = await get(`api/v1/dlq${query({ queue: key.queue, partition, limit, offset })}`, { signal, exact: true });
    total = page.messages.length > 0 ? page.total : offset;
    for (const letter of page.messages) {
      if (rows.length === LETTERS_SHOWN) break;
      offset += 1;
      if (covers(key, letter.partition)) rows.push(letter);
    }
  }
  if (offset >= total) return { rows };
  const searched = `Searched the newest ${count(offset)} of the queue's ${of(total, "dead letter")}. Select Next to search older ones.`;
  return { rows, next: offset, note: partition === undefined ? searched : undefined };
}
