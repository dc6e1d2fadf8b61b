// One queue: what waits in it, who reads it, and what can be done to it.

import { watchActivity } from "../activity.js";
import { Failure, call, get, query, segment } from "../api.js";
import { chart } from "../chart.js";
import { delay, flow, worked } from "../charts.js";
import { comb } from "../comb.js";
import { pauses } from "../control.js";
import { h, show } from "../dom.js";
import { bytes, count, of, percent, short, span } from "../format.js";
import { confirm, field, isTyped, text } from "../forms.js";
import { groups } from "../groups.js";
import { keyLink } from "../key.js";
import { gaps } from "../history.js";
import { lagging } from "../lag.js";
import { editLimits, limits } from "../limits.js";
import { edit, loadOptions, notable } from "../options.js";
import { bar, button, facts, figure, figures, head, link, part, say, section, table, to } from "../parts.js";
import { push } from "../push.js";
import { RECORDED_GAP_MS, joined, watchBacklog, withIdleMinutes } from "../recorded.js";
import { when } from "../time.js";
import { watch } from "../watch.js";

export const title = ([queue]) => queue;

/** Queues of more partitions show only the fullest: a list of all is long to make and to read. */
const PARTITIONS_MAX = 1000;
/** Partitions that are named; a comb shows the others. */
const ROWS_MAX = 25;
const CELLS_MAX = 610;
/** Of fewer a table says all. */
const CELLS_MIN = 12;

export function open(root, [queue], life) {
  const samples = [];
  const numbers = h("div");
  const options = h("div");
  const readers = h("div");
  const places = h("div");
  const cells = comb((place) => {
    location.hash = to("messages", queue, place.partition);
  });
  cells.element.hidden = true;
  const waiting = chart({
    title: "Backlog",
    note: "up to one hour",
    format: short,
    lines: [
      { key: "waiting", name: "messages" },
      { key: "leased", name: "in flight" },
    ],
  });
  let recorded = [];
  let traffic;
  const drawBacklog = () => waiting.draw(joined(recorded, samples, "waiting"), RECORDED_GAP_MS);
  watchBacklog(life, queue, (found) => {
    recorded = found;
    drawBacklog();
    drawTraffic();
  });
  const hour = { note: "up to one hour" };
  const work = flow(hour);
  const waits = delay(hour);
  let row;
  // The editor shows the current options, so it cannot open before they are loaded.
  const editor = button("Edit options", () => edit(queue, editable(row), refresh));
  editor.hidden = true;
  const paused = pauses(life, { queue }, refresh);
  const actions = [
    button("Push message", () => push({ queue }, refresh), "main"),
    editor,
    button("Set limits", () => editLimits(queue, null, refresh)),
    paused.control,
    button("Delete", () => remove(queue, row), "danger"),
  ];
  const links = h("span", null, link("Browse messages", "messages", queue), " · ", link("Browse dead letters", "dead-letters", queue));
  const lag = lagging(life, { queue });
  const limited = limits(life, queue, refresh);
  const trafficGaps = h("div");
  const sections = [
    h("section", { class: "charts" }, h("h2", { class: "unseen" }, "Charts"), work.element, waits.element, waiting.element),
    trafficGaps,
    section("Consumer groups", readers),
    lag.element,
    h("div", { class: "columns" }, section("Partitions", cells.element, places), section("Options", options)),
  ];
  root.append(head(queue, links, ...actions), numbers, paused.element, limited.element, ...sections);
  let loaded = {};
  let failureRate;
  const drawTotals = () => part(numbers, loaded, (data) => totals(data.row, failureRate));
  watch(
    life,
    (signal) => get("api/v1/resources/findings?queues=true", { signal }),
    ({ data, failure }) => {
      failureRate = failure ? undefined : data.queues?.find((each) => each.queue === queue)?.failureRate;
      drawTotals();
    },
  );
  const look = watch(
    life,
    (signal) => load(queue, signal),
    (state) => {
      row = state.data?.row ?? row;
      loaded = state;
      drawTotals();
      // A push makes the queue; nothing else can be done to one that is not there.
      const [, ...others] = actions;
      const isGone = state.failure ? state.failure.status === 404 || sections[0].hidden : false;
      for (const each of [links, ...others, ...sections]) each.hidden = isGone;
      editor.hidden ||= !row;
      if (state.failure) return;
      const { pending, processing } = row.messages;
      samples.push({ at: Date.now(), waiting: pending + processing, leased: processing });
      drawBacklog();
      show(options, described(row));
      show(places, partitions(state.data, queue));
      const rows = state.data.partitions.slice(0, CELLS_MAX);
      cells.element.hidden = rows.length < CELLS_MIN;
      if (!cells.element.hidden)
        cells.draw({
          partitions: rows.map((each) => ({ ...each, queue, partition: each.name })),
          walked: state.data.walked ?? row.partitions,
          truncated: state.data.truncated,
        });
    },
  );
  let last = {};
  let activity;
  const drawGroups = () =>
    part(readers, last, (rows) =>
      groups(
        rows.filter((each) => each.queueName === queue),
        {
          empty: "No consumer groups yet. A group is created by its first pop.",
          changed: refresh,
          withQueue: false,
          activity,
        },
      ),
    );
  const lookAtGroups = watch(
    life,
    (signal) => get("api/v1/consumer-groups", { signal }),
    (state) => {
      last = state;
      drawGroups();
    },
  );
  const lookAtActivity = watchActivity(life, (found) => {
    activity = found;
    drawGroups();
  });
  watch(
    life,
    (signal) => get(`api/v1/analytics/queue-ops${query({ queue })}`, { signal }),
    ({ data }) => {
      traffic = data;
      drawTraffic();
    },
  );
  function drawTraffic() {
    if (!traffic) return;
    show(trafficGaps, gaps(traffic));
    const steps = traffic.series.map((step) => worked(step.bucket, step, step.avgLagMs !== null));
    steps.sort((a, b) => a.at - b.at);
    const samples = withIdleMinutes(steps, Date.parse(traffic.timeRange.to), recorded);
    work.draw(samples, traffic.bucketMinutes * 90_000);
    waits.draw(samples, traffic.bucketMinutes * 90_000);
  }
  function refresh() {
    look();
    lookAtGroups();
    lookAtActivity();
    lag.look();
    paused.look();
    limited.look();
  }
}

async function load(queue, signal) {
  const [{ queues }] = await Promise.all([get("api/v1/resources/queues", { signal }), loadOptions(signal)]);
  const row = queues.find((each) => each.name === queue);
  if (!row) throw new Failure(404, "Queue not found.");
  if (row.partitions > PARTITIONS_MAX) {
    const busy = await get(`api/v1/resources/partitions${query({ queue, limit: CELLS_MAX })}`, { signal });
    return { ...busy, row, partitions: busy.partitions.map(({ partition, ...rest }) => ({ name: partition, ...rest })) };
  }
  const detail = await get(`api/v1/resources/queues/${segment(queue)}`, { signal });
  const partitions = detail.partitions.map(({ messages, ...rest }) => ({
    ...rest,
    ...messages,
    pending: messages.pending - messages.processing,
  }));
  return { row, partitions: partitions.sort((a, b) => b.pending - a.pending || (a.name < b.name ? -1 : 1)) };
}

const totals = ({ messages, partitions, retainedBytes, createdAt, kafkaTopic }, failureRate) =>
  figures(
    figure("Pending", count(messages.pending)),
    figure("In flight", count(messages.processing)),
    figure("Stored", count(messages.total), bytes(retainedBytes)),
    figure("Dead letters", count(messages.deadLetter)),
    figure("Failure rate", percent(failureRate)),
    figure("Partitions", count(partitions)),
    figure("Created", when(createdAt)),
    kafkaTopic && figure("Type", "Kafka topic"),
  );

/** The stored retryDelay is shown only if it is in effect. */
function editable({ options, retryPolicy, namespace, task }) {
  const retryDelay = retryPolicy?.source === "queue" ? options.retryDelay : (retryPolicy?.delayMs ?? 0);
  return { ...options, retryDelay, namespace, task };
}

function retryDelay({ delayMs = 0, source } = {}) {
  if (delayMs === 0) return "none";
  return `${count(delayMs)} ms${source === "node" ? " (node default)" : ""}`;
}

function described({ options, retryPolicy, warnings = [] }) {
  // The broker stores the preset jobs as these two options.
  const isJobs = options.preset === "recommended" && options.unorderedSpread;
  const differ = notable(options).filter(([label]) => !isJobs || label !== "Preset");
  return [
    facts([
      isJobs && ["Preset", "jobs"],
      ["Lease time", span(options.leaseTime)],
      ["Retry limit", count(options.retryLimit)],
      ["Retry delay", retryDelay(retryPolicy)],
      ...differ.filter(([label]) => label !== "Lease time" && label !== "Retry limit"),
    ]),
    ...warnings.map((warning) => h("p", { class: "fair" }, `Warning: ${warning}.`)),
    h(
      "p",
      { class: "note" },
      differ.length > 0 ? "All other options use their defaults." : "All options use their defaults.",
    ),
  ];
}

function partitions({ row, partitions: rows, walked, truncated }, queue) {
  const most = Math.max(...rows.map((each) => each.pending));
  const isWhole = rows.every((each) => each.total !== undefined);
  return [
    table({
      label: "Partitions",
      rows: rows.slice(0, ROWS_MAX),
      key: (each) => each.name,
      empty: "No partitions yet. Push a message to create one.",
      columns: [
        { title: "Partition", cell: (each) => link(each.name, "partitions", queue, each.name) },
        { title: "Pending", number: true, cell: (each) => bar(count(each.pending), each.pending / most) },
        { title: "In flight", number: true, cell: (each) => count(each.processing) },
        isWhole && { title: "Stored", number: true, more: true, cell: (each) => count(each.total) },
        isWhole && { title: "Size", number: true, more: true, cell: (each) => bytes(each.retainedBytes) },
        isWhole && { title: "Last message", more: true, cell: (each) => when(each.newestMessage) },
        !isWhole && { title: "Oldest pending", cell: (each) => span(each.lagSeconds) },
        {
          title: h("span", { class: "unseen" }, "Actions"),
          more: true,
          cell: (each) => h("div", { class: "row-actions" }, keyLink("View customer key", queue, each.name)),
        },
      ].filter(Boolean),
    }),
    row.partitions > ROWS_MAX &&
      h(
        "p",
        { class: "note" },
        `Showing the top ${count(Math.min(rows.length, ROWS_MAX))} of ${of(row.partitions, "partition")} by backlog.`,
        truncated && ` Only the first ${count(walked)} were scanned.`,
      ),
  ];
}

function remove(queue, row) {
  confirm({
    title: `Delete queue ${queue}?`,
    about: `This deletes ${of(row?.messages.total, "message")} in ${of(row?.partitions, "partition")}, and the queue's dead letters, timers and consumer group cursors. It cannot be undone.`,
    fields: [field("Type the queue name to confirm", text("name", "", { required: true }))],
    action: "Delete queue",
    send: async ({ name }) => {
      if (!isTyped(name, queue)) throw new Failure(0, "The name does not match.");
      await call("DELETE", `api/v1/resources/queues/${segment(queue)}`);
      say(`Deleted queue ${queue}.`);
      location.hash = to("queues");
    },
  });
}
