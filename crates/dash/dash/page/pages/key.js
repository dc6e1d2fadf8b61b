// One key: its backlog, limits, errors and dead letters, and the actions that pause, retry, cap, export or remove its work.

import { Failure, get, query, segment } from "../api.js";
import { pages } from "../browse.js";
import { pauses } from "../control.js";
import { h, show } from "../dom.js";
import { exportKey } from "../export.js";
import { count, of, percent, span } from "../format.js";
import { covers, keyOf, keyText, onlyPartition, scopeOf } from "../key.js";
import { lagging } from "../lag.js";
import { capKey, keyLimits, limitOfKey } from "../limits.js";
import { bar, button, figure, figures, head, link, missing, part, section, table, to } from "../parts.js";
import { cancelInKey, erase, erasures, purge } from "../removal.js";
import { retryAll } from "../retry.js";
import { when } from "../time.js";
import { watch } from "../watch.js";
import { letters } from "./letters.js";

/**
 * @typedef {import("../key.js").Key} Key
 * @typedef {import("../limits.js").Limits} Limits
 * @typedef {import("../limits.js").Row} LimitsRow
 * @typedef {{ partition: string, pending: number, processing: number }} Depth `pending` includes `processing`.
 * @typedef {import("../key.js").Scope} Scope
 *
 * @typedef {object} State
 * @property {Key} key
 * @property {Scope} scope
 * @property {Limits} limits
 * @property {LimitsRow[]} rows
 * @property {string[]} groups Those of the queue.
 * @property {Depth[]} partitions
 * @property {boolean} isPartial Whether the key may have more partitions.
 * @property {import("./queue-keys.js").Row} [sums] Only for a queue with a separator.
 */

const PARTITIONS_SHOWN = 25;
const LETTERS_SHOWN = 50;

/** @param {string[]} names */
export const title = ([queue, name]) => `Customer key ${name} of ${queue}`;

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
  const retrying = button("Retry all", () => retryAll(state.scope, state.groups, refresh));
  const pausing = h("span");
  const actions = [
    retrying,
    pausing,
    button("Set cap", () => capKey(state.key, state.limits, refresh)),
    button("Export", () => exportKey(state.key)),
    button("Cancel a message", () => cancelInKey(state.key, refresh)),
    button("Purge", () => purge(state.key, refresh), "danger"),
    button("Erase", () => erase(state.key, begun), "danger"),
  ];
  const [extent, numbers, limits, places, dead] = [h("span"), h("div"), h("div"), h("div"), h("div")];
  const errors = h("div", { class: "sections" });
  const sections = [section("Limits", limits), errors, section("Partitions", places), section("Dead letters", dead)];
  const about = h("span", null, "Customer key of ", link(queue, "queues", queue), extent);
  root.append(head(name || "(empty key)", about, ...actions), numbers, erasing.element, ...sections);

  /** These depend on which partitions the key has, so another separator replaces them. */
  const openDetails = (/** @type {State} */ { key, scope }) => {
    details?.end.abort();
    const end = new AbortController();
    const signal = AbortSignal.any([life, end.signal]);
    const paused = pauses(signal, scope, refresh);
    const lag = lagging(signal, scope, "Errors and lag");
    const draw = (/** @type {unknown[]} */ rows) => letters(rows, refresh);
    const list = pages(signal, (/** @type {number | undefined} */ offset) => loadLetters(scope, offset, signal), draw);
    pausing.replaceChildren(paused.control);
    errors.replaceChildren(paused.element, lag.element);
    dead.replaceChildren(list.element);
    list.again();
    details = { separator: key.separator, end, look: () => [paused.look, lag.look, list.look].forEach((each) => each()) };
  };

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
      if (key.name !== name) return location.replace(to("key", queue, key.name));
      state = data;
      reveal(true);
      // One partition has its own button.
      retrying.hidden = data.groups.length === 0 || onlyPartition(key) !== undefined;
      show(extent, `: ${keyText(key)}`);
      part(numbers, { data, failure }, totals);
      show(limits, keyLimits(key, data.limits, data.rows));
      show(places, partitionTable(data));
      if (!details || details.separator !== key.separator) openDetails(data);
    },
  );
}

/** @type {(queue: string, name: string, signal: AbortSignal) => Promise<State>} */
async function load(queue, name, signal) {
  // The list of all limits can be truncated, so it must not decide which partitions a purge covers.
  const [limits, list, depth, groups] = await Promise.all([
    get(`api/v1/limits/${segment(queue)}`, { signal }),
    get(`api/v1/limits${query({ queue })}`, { signal }),
    get(`api/v1/resources/queues/${segment(queue)}/depth`, { signal }),
    get("api/v1/consumer-groups", { signal }),
  ]);
  const separator = limits.perKey?.separator;
  const key = { queue, name: keyOf(name, separator), separator };
  const scope = scopeOf(key);
  if (!scope) throw new Failure(404, "No partition can have this customer key.");
  const sums = separator && (await get(`api/v1/resources/keys${query(scope)}`, { signal })).keys[0];
  /** @type {Depth[]} */
  const all = depth.partitions;
  const partitions = all.filter((row) => covers(key, row.partition));
  partitions.sort((a, b) => b.pending - a.pending || (a.partition < b.partition ? -1 : 1));
  const isFound = onlyPartition(key) !== undefined && partitions.length > 0;
  const isPartial = Boolean(depth.partitionsTruncated) && !isFound;
  const names = groups.flatMap((/** @type {{ name: string, queueName: string }} */ row) => (row.queueName === queue ? [row.name] : []));
  return { key, scope, limits, rows: list.limits, groups: names, partitions, isPartial, sums };
}

/** @param {State} state */
function totals({ key, limits, partitions, isPartial, sums }) {
  const backlog = sums?.backlog ?? partitions.reduce((sum, row) => sum + row.pending, 0);
  const leased = sums?.inFlight ?? partitions.reduce((sum, row) => sum + row.processing, 0);
  const { maxBacklog } = limitOfKey(limits, key.name);
  const shown = (/** @type {number} */ value) => `${isPartial && !sums ? "≥ " : ""}${count(value)}`;
  return [
    figures(
      figure("Backlog", shown(backlog)),
      figure("Cap", maxBacklog === undefined ? "none" : count(maxBacklog), maxBacklog !== undefined && backlog >= maxBacklog && "full"),
      figure("Pending", shown(backlog - leased)),
      figure("In flight", shown(leased)),
      figure("Partitions", shown(sums?.partitions ?? partitions.length)),
      typeof sums?.workerShare === "number" ? figure("Share of workers", percent(sums.workerShare)) : null,
      typeof sums?.failureRate === "number" ? figure("Failure rate", percent(sums.failureRate)) : null,
      typeof sums?.jobSeconds === "number" ? figure("Job time", span(sums.jobSeconds)) : null,
      sums?.deadLetters ? figure("Dead letters", count(sums.deadLetters)) : null,
      sums?.heldPartitions ? figure("Held", count(sums.heldPartitions)) : null,
    ),
    sums?.lastRefusedAt && h("p", { class: "fair" }, "A cap or quota last refused a push ", when(sums.lastRefusedAt), "."),
    sums?.queueFilledBy && h("p", { class: "fair" }, `The backlog of customer key ${sums.queueFilledBy} fills the queue's cap.`),
  ];
}

/** @param {State} state */
function partitionTable({ key: { queue }, partitions, isPartial }) {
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
    isPartial && h("p", { class: "note" }, "The queue has too many partitions to list, so some of the key's may be missing here."),
  ];
}

/**
 * One page of the key's dead letters, newest first.
 * @param {Scope} scope
 * @param {number | undefined} offset
 * @param {AbortSignal} signal
 */
async function loadLetters(scope, offset = 0, signal) {
  const { messages: rows, total } = await get(`api/v1/dlq${query({ ...scope, limit: LETTERS_SHOWN, offset })}`, { signal, exact: true });
  return { rows, next: rows.length > 0 && offset + rows.length < total ? offset + rows.length : undefined };
}
