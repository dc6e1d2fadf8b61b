// What this node's disk and memory hold, and what frees them.

import { get } from "../api.js";
import { h } from "../dom.js";
import { UNKNOWN, about, bytes, group } from "../format.js";
import { badge, bar, figure, figures, head, link, part, table } from "../parts.js";
import { watch } from "../watch.js";

/**
 * @typedef {{ sizeBytes: number, usedBytes: number, daysUntilFull: number | null, observedSeconds: number }} Volume
 * @typedef {{ heldBy: string, name?: string, diskBytes: number, memoryBytes: number, command?: string }} Part
 * @typedef {{ queue: string, tenant?: string, expirySuspended?: boolean, parts: Part[] }} Queue
 * @typedef {Queue & Part} Row
 * @typedef {"logBytes" | "storeBytes" | "keyBytes" | "timerBytes" | "residentBytes"} Total
 * @typedef {Record<Total, number> & { volume: Volume | null, queues: Queue[], truncated: boolean }} Usage
 */

export const title = () => "Usage";

/** @type {Record<string, string>} */
const HOLDERS = {
  noRetention: "No retention",
  noGroup: "No group",
  retention: "Retention",
  openJob: "Open job",
  scheduler: "Scheduler",
  sinkHold: "Sink hold",
  suspendedExpiry: "Suspended expiry",
  group: "Group",
  pause: "Pause",
  deduplication: "Deduplication",
  deadLetters: "Dead letters",
  partitions: "Partitions",
  jobEvents: "Job events",
  traces: "Traces",
  member: "Offline member",
  standby: "Standby",
  reclaim: "Being reclaimed",
};

/** @type {{ title: string, number?: boolean, more?: boolean, cell: (row: Row & { share: number }) => unknown }[]} */
const COLUMNS = [
  {
    title: "Queue",
    cell: ({ queue, tenant, expirySuspended }) => [
      tenant || queue === "(traces)" ? [queue, tenant && h("small", null, tenant)] : link(queue, "queues", queue),
      expirySuspended && [" ", badge("expiry suspended", "fair")],
    ],
  },
  { title: "Held by", cell: ({ heldBy, name }) => [HOLDERS[heldBy] ?? heldBy, name && h("small", null, group(name))] },
  { title: "Disk", number: true, cell: ({ diskBytes, share }) => bar(bytes(diskBytes), share) },
  { title: "Memory", number: true, cell: ({ memoryBytes }) => bytes(memoryBytes) },
  { title: "To free it", more: true, cell: ({ command }) => (command ? h("code", null, command) : UNKNOWN) },
];

/**
 * @param {HTMLElement} root
 * @param {string[]} _
 * @param {AbortSignal} life
 */
export function open(root, _, life) {
  const list = h("div");
  root.append(head("Usage", "Disk and memory of this node by queue, and what holds each part."), list);
  /** @param {AbortSignal} signal */
  const load = (signal) => get("api/v1/resources/usage", { signal });
  /** @param {Usage} usage */
  const draw = (usage) => [totals(usage), ...parts(usage)];
  watch(life, load, (/** @type {Parameters<typeof part>[1]} */ state) => part(list, state, draw));
}

/** @param {Volume} volume */
function outlook({ daysUntilFull, observedSeconds }) {
  if (daysUntilFull === 0) return figure("Disk full in", "now", "pushes are refused");
  if (daysUntilFull === null) return figure("Disk full in", UNKNOWN, `no growth in the last ${about(observedSeconds)}`);
  return figure("Disk full in", about(daysUntilFull * 86_400), `at the growth of the last ${about(observedSeconds)}`);
}

/** @param {Usage} usage */
const totals = ({ volume, logBytes, storeBytes, keyBytes, timerBytes, residentBytes }) =>
  figures(
    volume && figure("Volume", bytes(volume.usedBytes), `of ${bytes(volume.sizeBytes)}`),
    volume && outlook(volume),
    figure("Logs", bytes(logBytes)),
    figure("Store", bytes(storeBytes), `KV keys ${bytes(keyBytes)}, timers ${bytes(timerBytes)}`),
    figure("Memory", bytes(residentBytes)),
  );

/** @param {Usage} usage */
function parts({ queues, truncated }) {
  const rows = queues.flatMap((queue) => queue.parts.map((held) => ({ ...queue, ...held })));
  const most = Math.max(1, ...rows.map((row) => row.diskBytes));
  return [
    table({
      label: "Usage",
      rows: rows.map((row) => ({ ...row, share: row.diskBytes / most })),
      key: (/** @type {Row} */ row) => JSON.stringify([row.tenant, row.queue, row.heldBy, row.name, row.command]),
      empty: "No queue holds data.",
      columns: COLUMNS,
    }),
    h("p", { class: "note" }, "The parts are estimates. Most of the commands delete data."),
    truncated && h("p", { class: "note" }, "Smaller queues are not shown."),
  ];
}
