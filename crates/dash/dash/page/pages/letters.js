// Dead letters: why, replay, repair, and removing those of a queue.

import { call, get, query, read, segment } from "../api.js";
import { isKnownQueue, pages, queueNames, share, typedQueue } from "../browse.js";
import { h, show } from "../dom.js";
import { attempt, decode } from "../envelope.js";
import { count, errorSummary, group as named, of, pretty } from "../format.js";
import { area, field, form, known, label, open as dialog, text, values } from "../forms.js";
import { jobLink } from "../job.js";
import { keyLink } from "../key.js";
import { bar, button, facts, fill, head, link, part, say, table } from "../parts.js";
import { headersSection, payloadSection } from "../payload.js";
import { filterFacts, isGroupOnly, recipients, replayMatching } from "../replay.js";
import { letterSelection } from "../selection.js";
import { when } from "../time.js";
import { watch } from "../watch.js";

export const title = () => "Dead letters";

const LIMIT = 50;

/** The local time in a form field, as RFC 3339. */
const instant = (local) => local && new Date(local).toISOString();

/** The reverse; empty if the text is not a time. */
function localTime(utc) {
  const time = new Date(utc);
  return Number.isNaN(time.getTime()) ? "" : new Date(time - time.getTimezoneOffset() * 60_000).toISOString().slice(0, 16);
}

export function open(root, [queue = ""], life, given) {
  const queues = known("queue", queue, { placeholder: "All queues" });
  const filters = h(
    "form",
    { class: "filters wide" },
    label("Queue", queues.input, queues.list),
    label("Consumer group", text("consumerGroup", given.consumerGroup, { placeholder: "All groups" })),
    label("Customer key", text("key", given.key, { placeholder: "All" })),
    label("Partition", text("partition", given.partition, { placeholder: "All partitions" })),
    label("Failed from", text("from", localTime(given.from), { type: "datetime-local", max: "9999-12-31T23:59" })),
    label("Failed before", text("to", localTime(given.to), { type: "datetime-local", max: "9999-12-31T23:59" })),
    label("Error contains", text("error", given.error, { class: "long", placeholder: "Case-sensitive text" })),
    label("Where", text("where", given.where, { class: "long", placeholder: "headers.kind = 'mail.send'" })),
    h("button", { class: "main" }, "Search"),
  );
  const purge = h("div", { class: "purge" });
  // A line of the top errors is a filter without a field.
  const chosen = h("div");
  let signature = given.signature;
  const choose = (text) => {
    signature = text;
    filters.requestSubmit();
  };
  const reasons = h("div");
  const selection = letterSelection(() => list.look());
  // A refresh must not use what is still being typed.
  let asked;
  let errors;
  const load = async (offset = 0, signal) => {
    const what = asked;
    const answer = await get(`api/v1/dlq${query({ ...what, limit: LIMIT, offset })}`, { signal, exact: true });
    const end = offset + answer.messages.length;
    return {
      rows: answer.messages,
      total: answer.total,
      what,
      next: end < answer.total && end > offset ? end : undefined,
    };
  };
  const list = pages(life, load, (rows, { total, what }) => {
    show(purge, removal(what, total, list.again));
    if (what.queue && total > 1) errors ??= topErrors(life, what.queue, reasons, choose);
    else dropErrors();
    selection.update(rows, total);
    return letters(rows, list.look, selection.column);
  });
  const dropErrors = () => {
    errors?.abort();
    errors = undefined;
    show(reasons);
  };
  const search = () => {
    const { from, to, ...names } = values(filters);
    const wanted = { ...names, signature, from: instant(from), to: instant(to) };
    const clear = button("Show all errors", () => choose(undefined), "quiet");
    show(chosen, signature && h("p", { class: "note" }, "Only the top error ", h("code", null, signature), " ", clear));
    // If the request fails, the bulk actions of the previous filter must not stay on the page.
    if (JSON.stringify(wanted) !== JSON.stringify(asked)) {
      show(purge);
      dropErrors();
      selection.clear();
    }
    asked = wanted;
    list.again();
  };
  filters.onsubmit = (event) => {
    event.preventDefault();
    search();
    const { queue, ...others } = asked;
    share("dead-letters", [queue], others);
  };
  root.append(
    head("Dead letters", "Messages that consumers failed to process, newest first."),
    filters,
    chosen,
    purge,
    reasons,
    h("div", { class: "selectable" }, selection.element, list.element),
  );
  queueNames(life, queues.fill);
  search();
}

/** Keeps the most frequent errors of a queue in `root`, until the returned controller is aborted. */
function topErrors(life, queue, root, choose) {
  const end = new AbortController();
  const load = (signal) => get(`api/v1/analytics/dlq-signatures${query({ queue })}`, { signal });
  watch(AbortSignal.any([life, end.signal]), load, (state) => part(root, state, (found) => signatures(found, choose)));
  return end;
}

/** The newest dead letters of all queues, for the Jobs page. */
export function newestLetters(life, limit) {
  const load = async (_, signal) => {
    const { messages, total } = await get(`api/v1/dlq${query({ limit })}`, { signal, exact: true });
    return { rows: messages, total };
  };
  const list = pages(life, load, (rows, { total }) => [
    letters(rows, list.look),
    h("p", { class: "note" }, total > rows.length && `Showing the newest ${rows.length} of ${count(total)}. `, link("All dead letters", "dead-letters")),
  ]);
  list.look();
  return list.element;
}

/** Errors that differ in numbers and ids only, counted together. */
const signatures = ({ signatures: found, sample }, choose) =>
  table({
    label: "Top errors",
    rows: found,
    key: (row) => row.text,
    empty: "No errors recorded.",
    columns: [
      {
        title: `Top errors (last ${count(sample)} in this queue)`,
        cell: (row) => h("button", { type: "button", class: "link", onclick: () => choose(row.text) }, h("span", { class: "brief" }, row.text)),
      },
      { title: "Count", number: true, cell: (row) => bar(count(row.n), row.n / sample) },
    ],
  });

/** `first` are further columns, before the usual ones. */
export const letters = (rows, changed, ...first) =>
  table({
    label: "Dead letters",
    rows,
    key: (row) => row.id,
    empty: "No dead letters found.",
    columns: [
      ...first,
      { title: "Failed", cell: (row) => when(row.failedAt) },
      {
        title: "Transaction ID",
        cell: (row) => [
          h("button", { type: "button", class: "link", onclick: () => inspect(row, changed) }, row.transactionId),
          h("small", { class: "less" }, `${row.queue} / ${row.partition}`),
          row.headers?.kind && h("small", { class: "less" }, `Kind: ${row.headers.kind}`),
        ],
      },
      ...(rows.some((row) => row.headers?.kind) ? [{ title: "Kind", more: true, cell: (row) => row.headers?.kind }] : []),
      { title: "Error", cell: (row) => h("span", { class: "brief" }, errorSummary(row.errorMessage ?? "") || "No error message") },
      { title: "Queue / partition", more: true, cell: (row) => `${row.queue} / ${row.partition}` },
      { title: "Group", more: true, cell: (row) => named(row.consumerGroup) },
      {
        title: h("span", { class: "unseen" }, "Actions"),
        cell: (row) =>
          h(
            "div",
            { class: "row-actions" },
            jobLink("View job", row),
            button("Replay", () => replay(row, changed), "quiet"),
          ),
      },
    ],
  });

function inspect(row, changed) {
  dialog(
    row.transactionId,
    (close) => [
      h(
        "div",
        { class: "actions" },
        button(
          "Replay",
          () => {
            close();
            replay(row, changed);
          },
          "main",
        ),
        button("Edit payload", () => {
          close();
          repair(row, changed);
        }),
        jobLink("View job", row),
        keyLink("View customer key", row.queue, row.partition),
      ),
      h("h3", null, "Error"),
      h("pre", { tabindex: "0" }, row.errorMessage || "No error message"),
      payloadSection(row.payload),
      headersSection(row.headers),
      facts([
        row.headers?.kind && ["Kind", row.headers.kind],
        ["Queue", row.queue],
        ["Partition", row.partition],
        ["Offset", String(row.offset)],
        ["Consumer group", named(row.consumerGroup)],
        ["Failures", `${count(row.retryCount)} before its last delivery`],
        ["Failed at", when(row.failedAt)],
        ["Pushed at", when(row.createdAt)],
        ["Dead letter ID", row.id],
      ]),
    ],
    { side: true },
  );
}

/** A replay names the letter, not the message: a second one finds nothing to move. */
function replay(row, changed) {
  let accepted;
  const askToCreate = (queue) => {
    const accept = (event) => {
      // This button can appear below the second click of a double click.
      if (event.detail > 1) event.preventDefault();
      else accepted = queue;
    };
    return [
      h("p", { class: "fair" }, `The queue “${queue}” was not found. Create it, or correct the name?`),
      h("button", { onclick: accept }, "Create queue and replay"),
    ];
  };
  dialog("Replay dead letter", (close) =>
    form({
      fields: [
        h("p", null, "Appends a copy to the partition and deletes the dead letter, atomically."),
        field("Queue", text("queue", row.queue, { required: true })),
        field("Partition", text("partition", row.partition, { required: true })),
        recipients(),
      ],
      action: "Replay",
      cancel: close,
      send: async ({ queue: typed, partition, recipients }) => {
        const queue = typed === row.queue ? typed : await typedQueue(typed);
        if (queue !== row.queue && queue !== accepted && !(await isKnownQueue(queue))) return askToCreate(queue);
        const body = { queue, partition, failedGroupOnly: isGroupOnly(recipients) };
        return sendReplay(row, body, close, changed);
      },
    }),
  );
}

/** Replays a dead letter with a new payload. */
function repair(row, changed) {
  const hint = decode(row.payload) ? "This is a Kafka record. Keep its envelope, whose key and value are in base64." : "Any JSON value.";
  dialog(`Repair ${row.transactionId}`, (close) =>
    form({
      fields: [
        h("p", null, `Appends a copy with this payload to ${row.queue} / ${row.partition}, and deletes the dead letter.`),
        h("p", null, `The copy keeps the ID and the headers. Only the group that failed, ${named(row.consumerGroup)}, receives it.`),
        field("Payload", area("payload", attempt(() => pretty(row.payload)), { required: true, rows: "12" }), hint),
      ],
      action: "Replay with this payload",
      cancel: close,
      send: async ({ payload }) => {
        if (read(payload) === undefined) return h("p", { class: "missing" }, "The payload is not valid JSON.");
        // The payload is sent as text, so that long numbers keep their digits.
        return sendReplay(row, `{"payload":${payload}}`, close, changed);
      },
    }),
  );
}

/** Returns what the dialog shows if it stays open. */
async function sendReplay(row, body, close, changed) {
  const done = await call("POST", `api/v1/dlq/${segment(row.id)}/replay`, { body });
  if (done.result === "duplicate") {
    return h(
      "p",
      { class: "fair" },
      "The partition already contains a replay of this message. The dead letter was kept.",
      h("small", null, `At offset ${count(done.replayedAs.offset)}.`),
    );
  }
  close();
  say(`Replayed to ${done.queue} / ${done.partition} at offset ${count(done.replayedAs.offset)}.`);
  changed();
  return undefined;
}

/** Counts the dead letters that match, and deletes those, but none that fail afterwards. */
function deleteMatching(filter, changed) {
  dialog("Delete dead letters?", (close) => {
    const body = h("div", null, h("div", { class: "note" }, "Counting dead letters…"));
    const confirmation = ({ total, messages: [newest] }) => {
      if (!newest) return h("p", { class: "empty" }, "No dead letters match the filter.");
      const send = async () => {
        const { deleted } = await call("DELETE", `api/v1/dlq${query({ ...filter, to: justAfter(newest.failedAt) })}`);
        close();
        say(`Deleted ${of(deleted, "dead letter")} from ${filter.queue}.`);
        changed();
      };
      const about = h("p", null, h("b", null, `${of(total, "dead letter")} will be permanently deleted.`), " Messages that fail from now on are kept.");
      return form({ fields: about, action: "Delete", kind: "danger", cancel: close, send });
    };
    fill(body, () => get(`api/v1/dlq${query({ ...filter, limit: 1 })}`), confirmation);
    return [filterFacts(filter), body];
  });
}

/** The microsecond after a time of the broker. A `Date` has only milliseconds. */
function justAfter(time) {
  const [, seconds, fraction = ""] = /^(.*?)(?:\.(\d+))?Z$/.exec(time);
  const micros = Number(fraction.padEnd(6, "0")) + 1;
  const whole = new Date(Date.parse(`${seconds}Z`) + Math.floor(micros / 1e6) * 1000).toISOString().slice(0, 19);
  return `${whole}.${String(micros % 1e6).padStart(6, "0")}Z`;
}

function removal(filter, total, changed) {
  if (total === 0) return null;
  if (!filter.queue)
    return h("p", { class: "note" }, `${of(total, "dead letter")}. Select a queue to replay or delete all that match.`);
  const ask = () => deleteMatching(filter, changed);
  const redrive = () => replayMatching(filter, changed);
  const actions = [button("Replay matching", redrive), button("Delete matching", ask, "danger")];
  return h("div", { class: "actions" }, h("span", { class: "note" }, of(total, "dead letter")), actions);
}
