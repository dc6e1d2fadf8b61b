// Traces: what applications noted about their messages, by name or by message.

import { get, query, segment } from "../api.js";
import { pages } from "../browse.js";
import { h, show } from "../dom.js";
import { count, group as named, pretty } from "../format.js";
import { label, open as dialog, text, values } from "../forms.js";
import { badge, bar, facts, head, part, section, table } from "../parts.js";
import { when } from "../time.js";
import { watch } from "../watch.js";

export const title = () => "Traces";

const LIMIT = 100;

export function open(root, [partition = "", transaction = ""], life) {
  const names = h("div");
  const heading = h("h2", null, "Traces");
  let path;
  const load = async (offset = 0, signal) => {
    const answer = await get(`api/v1/traces/${path()}${query({ limit: LIMIT, offset })}`, { signal, exact: true });
    const end = offset + answer.traces.length;
    return { rows: answer.traces, next: end < answer.total && end > offset ? end : undefined };
  };
  const list = pages(life, load, traces);
  const choose = (name, wanted) => {
    path = wanted;
    show(heading, name);
    found.hidden = false;
    return list.again();
  };
  const form = h(
    "form",
    { class: "filters" },
    label("Partition ID", text("partition", partition, { required: true })),
    label("Transaction ID", text("transaction", transaction, { required: true })),
    h("button", { class: "main" }, "Search"),
  );
  const look = () => {
    const wanted = values(form);
    choose(`Traces for ${wanted.transaction}`, () => `${segment(wanted.partition)}/${segment(wanted.transaction)}`);
  };
  form.onsubmit = (event) => {
    event.preventDefault();
    look();
  };
  const found = h("section", { hidden: true }, heading, list.element);
  root.append(
    head("Traces", "Events that applications recorded while processing messages."),
    section("By name", names),
    section("By message", form),
    found,
  );
  if (transaction) look();
  const pick = ({ trace_name: name }) => choose(name, () => `by-name/${segment(name)}`);
  watch(
    life,
    (signal) => get("api/v1/traces/names", { signal }),
    (state) => part(names, state, ({ trace_names: rows }) => namesOf(rows, pick)),
  );
}

function namesOf(rows, pick) {
  const most = Math.max(...rows.map((row) => row.trace_count));
  return table({
    label: "Trace names",
    rows,
    key: (row) => row.trace_name,
    empty: "No traces yet. Call client.trace(job, …) in a handler to record one.",
    columns: [
      {
        title: "Name",
        cell: (row) => h("button", { type: "button", class: "link", onclick: () => pick(row) }, row.trace_name),
      },
      { title: "Events", number: true, cell: (row) => bar(count(row.trace_count), row.trace_count / most) },
      { title: "Messages", number: true, more: true, cell: (row) => count(row.message_count) },
      { title: "Last seen", cell: (row) => when(row.last_seen) },
    ],
  });
}

const traces = (rows) =>
  table({
    label: "Traces",
    rows,
    key: (row) => row.traceId,
    empty: "No traces found.",
    columns: [
      { title: "Time", cell: (row) => when(row.createdAt) },
      {
        title: "Transaction ID",
        cell: (row) => h("button", { type: "button", class: "link", onclick: () => inspect(row) }, row.transactionId),
      },
      { title: "Type", cell: (row) => badge(row.eventType, row.eventType === "error" ? "bad" : "") },
      {
        title: "Data",
        more: true,
        cell: (row) => h("code", { class: "glimpse" }, JSON.stringify(row.data ?? null).slice(0, 200)),
      },
      {
        title: "Queue / partition",
        more: true,
        cell: (row) => `${row.queue_name ?? "–"} / ${row.partition_name ?? "–"}`,
      },
    ],
  });

function inspect(row) {
  dialog(
    row.transactionId,
    () => [
      h("h3", null, "Data"),
      h("pre", { tabindex: "0" }, pretty(row.data)),
      facts([
        ["Time", when(row.createdAt)],
        ["Type", row.eventType],
        ["Names", (row.names ?? []).join(", ") || "none"],
        ["Queue", row.queue_name],
        ["Partition", row.partition_name],
        ["Consumer group", row.consumerGroup && named(row.consumerGroup)],
        ["Worker", row.worker],
        ["Trace ID", row.traceId],
      ]),
    ],
    { side: true },
  );
}
