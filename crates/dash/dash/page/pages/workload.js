// Who does the work: queues, or what they are grouped by, with what went through them and what is left.

import { get, query } from "../api.js";
import { spark } from "../chart.js";
import { h } from "../dom.js";
import { bytes, count, of, span } from "../format.js";
import { TIMES, gaps } from "../history.js";
import { bar, head, link, part, table, to } from "../parts.js";
import { watch } from "../watch.js";

export const title = () => "Workload";

const KINDS = { queue: "queue", namespace: "namespace", task: "task" };
const ROWS_MAX = 100;
const MINUTE_MS = 60_000;
/** Nodes record their counts once a minute. */
const RECORDING_DELAY_MS = MINUTE_MS;

export function open(root, [kind = "queue", time = "hour"], life) {
  const groupBy = KINDS[kind] ?? "queue";
  const [, minutes] = TIMES[time] ?? TIMES.hour;
  const list = h("div");
  const choice = (name, isHere, ...place) =>
    h("a", { href: to("workload", ...place), "aria-current": isHere ? "true" : null }, name);
  root.append(
    head("Workload", "Traffic by queue, namespace or task, busiest first."),
    h(
      "p",
      { class: "actions" },
      "Group by:",
      Object.keys(KINDS).map((name) => choice(name, name === groupBy, name, time)),
    ),
    h(
      "p",
      { class: "actions" },
      "Time range:",
      Object.entries(TIMES).map(([name, [text]]) => choice(text, name === time, groupBy, name)),
    ),
    list,
  );
  const load = (signal) => {
    const from = new Date(Date.now() - minutes * MINUTE_MS).toISOString();
    return get(`api/v1/analytics/workload${query({ from, groupBy })}`, { signal });
  };
  watch(life, load, (state) => part(list, state, (data) => [gaps(data), ...shares(data, groupBy)]));
}

const work = ({ window }) => window.pushMessages + window.popMessages;

/** The counts of the steps that are recorded in full. A partial step at either end would look like a drop in traffic. */
function wholeSteps(counts, { buckets, bucketMinutes, timeRange }) {
  const first = Date.parse(timeRange.from);
  const last = Date.parse(timeRange.to) - bucketMinutes * MINUTE_MS - RECORDING_DELAY_MS;
  return counts.filter((_, at) => Date.parse(buckets[at]) >= first && Date.parse(buckets[at]) <= last);
}

function shares(data, groupBy) {
  const rows = data.rows.toSorted((a, b) => work(b) - work(a) || b.now.pending - a.now.pending || (a.key < b.key ? -1 : 1));
  const most = Math.max(...rows.flatMap(({ window }) => [window.pushMessages, window.popMessages]));
  const name = ({ key, queues }) => {
    if (groupBy === "queue") return link(key, "queues", key);
    return [key || `no ${groupBy}`, h("small", null, of(queues, "queue"))];
  };
  return [
    table({
      label: "Workload",
      rows: rows.slice(0, ROWS_MAX),
      key: (row) => row.key,
      empty: "No queues yet.",
      columns: [
        { title: groupBy[0].toUpperCase() + groupBy.slice(1), cell: name },
        {
          title: "Pushed",
          number: true,
          cell: ({ window }) => bar(count(window.pushMessages), window.pushMessages / most),
        },
        {
          title: "Delivered",
          number: true,
          cell: ({ window }) => bar(count(window.popMessages), window.popMessages / most),
        },
        { title: "Delivery trend", more: true, cell: ({ key, series }) => spark(wholeSteps(series.pop, data), `Delivered from ${key}`) },
        { title: "Pending", number: true, cell: ({ now }) => count(now.pending) },
        { title: "Average latency", number: true, more: true, cell: ({ window }) => span(seconds(window.avgLagMs)) },
        { title: "Rejected acks", number: true, more: true, cell: ({ window }) => count(window.ackFailed) },
        { title: "Size", number: true, more: true, cell: ({ now }) => bytes(now.retainedBytes) },
      ],
    }),
    rows.length > ROWS_MAX && h("p", { class: "note" }, `Showing the busiest ${count(ROWS_MAX)} of ${count(rows.length)}.`),
  ];
}

const seconds = (ms) => (ms === null || ms === undefined ? null : ms / 1000);
