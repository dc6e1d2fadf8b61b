// All queues, and making one.

import { Failure, call, get } from "../api.js";
import { share } from "../browse.js";
import { h } from "../dom.js";
import { stateBadge } from "../findings.js";
import { UNKNOWN, bytes, count, of, percent, rate, span } from "../format.js";
import { choice, field, form, open as dialog, text } from "../forms.js";
import { badge, bar, button, head, link, part, table, to } from "../parts.js";
import { watch } from "../watch.js";

export const title = () => "Queues";

/** Rows that a page shows; a filter finds the others. */
const ROWS_MAX = 200;

const ORDERS = {
  name: ["Sort by name", (a, b) => (a.name < b.name ? -1 : 1)],
  waiting: ["Sort by pending", (a, b) => b.messages.pending - a.messages.pending],
  size: ["Sort by size", (a, b) => b.retainedBytes - a.retainedBytes],
  newest: ["Sort by newest", (a, b) => (a.createdAt < b.createdAt ? 1 : -1)],
};

export function open(root, _, life, given) {
  let last = {};
  let states = new Map();
  let order = Object.hasOwn(ORDERS, given.sort ?? "") ? given.sort : "name";
  const changed = () => {
    share("queues", [], { search: filter.value, sort: order === "name" ? "" : order });
    draw();
  };
  const filter = h("input", {
    type: "search",
    placeholder: "Filter by name",
    "aria-label": "Filter by name",
    spellcheck: "false",
    value: given.search,
    oninput: changed,
  });
  const orders = h(
    "select",
    {
      "aria-label": "Sort by",
      onchange: () => {
        order = orders.value;
        changed();
      },
    },
    Object.entries(ORDERS).map(([key, [shown]]) => h("option", { value: key, selected: key === order }, shown)),
  );
  const list = h("div");
  root.append(
    head("Queues", "The first push to a queue creates it automatically.", button("Create queue", make, "main")),
    h("div", { class: "filters" }, filter, orders),
    list,
  );
  const draw = () => part(list, last, ({ queues }) => rows(queues, states, filter.value, ORDERS[order][1]));
  watch(
    life,
    (signal) => get("api/v1/resources/findings?queues=true", { signal }),
    ({ data, failure }) => {
      // An old state could show a stopped queue as working.
      states = new Map(failure ? [] : data.queues?.map((row) => [row.queue, row]));
      draw();
    },
  );
  watch(
    life,
    (signal) => get("api/v1/resources/queues", { signal }),
    (state) => {
      last = state;
      draw();
    },
  );
}

const state = (work) => (work ? stateBadge(work) : badge("unknown"));

const workers = (work) => (typeof work?.workers === "number" ? count(work.workers) : "unknown");

function perSecond(value) {
  if (typeof value !== "number") return UNKNOWN;
  return value > 0 && value < 0.1 ? "<0.1/s" : `${rate(value)}/s`;
}

/** The share of failed attempts and the time of a job, where there were any. */
const results = (work) => [
  work?.failureRate > 0 && h("small", null, `${percent(work.failureRate)} failed`),
  typeof work?.jobSeconds === "number" && h("small", null, `${span(work.jobSeconds)} per job`),
];

function rows(queues, states, wanted, order) {
  const work = (row) => states.get(row.name);
  const found = queues.filter((row) => row.name.toLowerCase().includes(wanted.toLowerCase())).sort(order);
  const most = Math.max(...found.map((row) => row.messages.pending));
  return [
    table({
      label: "Queues",
      rows: found.slice(0, ROWS_MAX),
      key: (row) => row.name,
      empty: queues.length === 0 ? "No queues yet." : "No queues match the filter.",
      columns: [
        {
          title: "Queue",
          cell: (row) => [
            link(row.name, "queues", row.name),
            row.kafkaTopic && h("small", null, "Kafka topic"),
            h("small", { class: "less" }, state(work(row))),
            h("small", { class: "less" }, `Workers: ${workers(work(row))}`),
            work(row) &&
              h("small", { class: "less" }, `${perSecond(work(row).pushedPerSecond)} in, ${perSecond(work(row).completedPerSecond)} out`),
          ],
        },
        { title: "State", more: true, cell: (row) => [state(work(row)), results(work(row))] },
        { title: "Workers", number: true, more: true, cell: (row) => workers(work(row)) },
        { title: "Rate in", number: true, more: true, cell: (row) => perSecond(work(row)?.pushedPerSecond) },
        { title: "Rate out", number: true, more: true, cell: (row) => perSecond(work(row)?.completedPerSecond) },
        {
          title: "Pending",
          number: true,
          cell: (row) => bar(count(row.messages.pending), row.messages.pending / most),
        },
        { title: "In flight", number: true, extra: true, cell: (row) => count(row.messages.processing) },
        { title: "Stored", number: true, extra: true, cell: (row) => count(row.messages.total) },
        {
          title: "Dead letters",
          number: true,
          cell: (row) =>
            row.messages.deadLetter > 0 ? link(count(row.messages.deadLetter), "dead-letters", row.name) : "0",
        },
        { title: "Partitions", number: true, extra: true, cell: (row) => count(row.partitions) },
        { title: "Size", number: true, extra: true, cell: (row) => bytes(row.retainedBytes) },
      ],
    }),
    found.length > 0 && h("p", { class: "note" }, "Rates are the jobs that were pushed (in) and completed (out) in the last minute."),
    found.length > ROWS_MAX &&
      h("p", { class: "note" }, `Showing the first ${count(ROWS_MAX)} of ${of(found.length, "queue")}.`),
  ];
}

const PRESETS = [
  ["recommended", "Recommended"],
  ["jobs", "Jobs"],
  ["none", "None"],
  ["", "This node's default"],
];

function make() {
  dialog("Create queue", (close) =>
    form({
      fields: [
        field("Name", text("queue", "", { required: true })),
        field(
          "Preset",
          choice("preset", PRESETS, "recommended"),
          "Recommended retries 10 times with backoff, limits deliveries, and starts new groups at the oldest message. " +
            "Jobs does the same, runs spread jobs independently, and shares the workers' time between keys. " +
            "None retries 3 times without a delay.",
        ),
      ],
      action: "Create",
      cancel: close,
      send: async ({ queue: typed, preset }) => {
        const queue = typed.trim();
        if (queue === "") throw new Failure(0, "Enter a queue name.");
        // The same request would change the preset of an existing queue.
        const { queues } = await get("api/v1/resources/queues?stats=lanes");
        if (queues.some((row) => row.name === queue)) throw new Failure(409, `The queue ${queue} already exists.`);
        await call("POST", "api/v1/configure", { body: { queue, options: preset ? { preset } : {} } });
        close();
        location.hash = to("queues", queue);
      },
    }),
  );
}
