// Messages, newest first: look through them, look at one, push a copy of it, cancel it.

import { get, query, segment } from "../api.js";
import { pages, queueNames, ranges, share, since } from "../browse.js";
import { blockerNotes } from "../control.js";
import { h } from "../dom.js";
import { group as named, of, pretty } from "../format.js";
import { choice, known, label, open as dialog, text, values } from "../forms.js";
import { STATES, allMatches, jobLink } from "../job.js";
import { keyLink } from "../key.js";
import { badge, button, facts, fill, head, link, table } from "../parts.js";
import { glimpse, headersSection, payloadSection } from "../payload.js";
import { push } from "../push.js";
import { cancelMessage } from "../removal.js";
import { search } from "../search.js";
import { when, withTimes } from "../time.js";

export const title = () => "Messages";

const LIMIT = 50;

const SKIP_REASONS = {
  before_start: "before the group started",
  seek: "by a seek",
  conflated: "for a newer message",
  other_group: "as a replay for another group",
  filtered: "by the group's filter",
};

export function open(root, [queue = "", partition = ""], life, given) {
  const queues = known("queue", queue, { "aria-label": "Queue", placeholder: "All queues" });
  const states = Object.entries(STATES).map(([key, [word]]) => [key, word]);
  const status = choice("status", [["", "All states"], ...states], given.status ?? "");
  const fields = [
    label("Queue", queues.input, queues.list),
    label("Customer key", text("key", given.key, { placeholder: "All" })),
    label("Partition", text("partition", partition, { placeholder: "All partitions" })),
    label("State", status),
    label("Time range", choice("since", ranges(given.since), given.since === "all" ? "" : (given.since ?? (queue ? "" : "3600")))),
    label("Transaction ID", text("transactionId", given.transactionId, { placeholder: "Exact match" })),
    label("Payload contains", text("text", given.text, { placeholder: "Case-insensitive" })),
  ];
  const filters = h("form", { class: "filters wide" }, fields, h("button", { class: "main" }, "Search"));
  // A refresh must not use what is still being typed.
  let asked;
  const list = pages(life, (offset, signal) => load(asked, offset, signal), draw);
  const finder = search(life, drawMatches);
  const isSearch = ({ transactionId, text }) => Boolean(transactionId || text);
  // The search route has no state filter.
  filters.oninput = () => {
    status.disabled = isSearch(values(filters));
  };
  filters.onsubmit = (event) => {
    event.preventDefault();
    const { queue, partition, since: age, ...others } = values(filters);
    // "Last hour" would select other messages when the address is opened later.
    // Without a queue the default is the last hour, so "All time" needs a value of its own.
    share("messages", [queue, partition], { ...others, since: age ? since(age) : queue ? "" : "all" });
    apply();
  };
  const apply = () => {
    asked = values(filters);
    const { queue, key, partition, transactionId, text, since: age } = asked;
    list.element.hidden = isSearch({ transactionId, text });
    if (list.element.hidden) {
      list.stop();
      finder.start({ queue, key, partition, transactionId, text, from: age && since(age) });
    } else {
      finder.clear();
      list.again();
    }
  };
  root.append(
    head(
      "Messages",
      "Browse or search stored messages. This does not affect consumers.",
      button("Push message", () => push({ queue: values(filters).queue }, list.look), "main"),
    ),
    filters,
    list.element,
    finder.element,
  );
  queueNames(life, queues.fill);
  filters.oninput();
  apply();

  function columns() {
    return [
      { title: "Pushed", cell: (row) => when(row.createdAt) },
      {
        title: "Transaction ID",
        cell: (row) => [
          h("button", { type: "button", class: "link", onclick: () => inspect(row, list.look) }, row.transactionId),
          h("small", { class: "less" }, `${row.queue} / ${row.partition}`),
        ],
      },
      { title: "Queue / partition", more: true, cell: (row) => `${row.queue} / ${row.partition}` },
      {
        title: "Payload",
        more: true,
        cell: (row) => glimpse(row.payload),
      },
    ];
  }

  function draw(rows, { damaged }) {
    const list = table({
      label: "Messages",
      rows,
      key: (row) => row.id,
      empty: "No messages found. Try a longer time range or another state.",
      columns: [...columns(), { title: "State", cell: (row) => badge(...(STATES[row.status] ?? [row.status])) }],
    });
    return [damaged.map(unreadable), list];
  }

  function drawMatches(matches) {
    return table({
      label: "Search results",
      rows: matches.map((match) => ({ ...match, payload: match.data })),
      key: (row) => `${row.partitionId}/${row.offset}`,
      empty: "No messages match. Check the queue, partition and time range.",
      columns: columns(),
    });
  }
}

async function load({ queue, key, partition, status, since: age }, offset = 0, signal) {
  const asked = { queue, key, partition, status, from: since(age) };
  const answer = await get(`api/v1/messages${query({ ...asked, limit: LIMIT, offset })}`, { signal, exact: true });
  const { messages: rows, damaged = [] } = answer;
  const passed = damaged.reduce((sum, { leftOut }) => sum + leftOut, rows.length);
  return { rows, damaged, next: answer.truncated && passed > 0 ? offset + passed : undefined };
}

/** Says which messages cannot be shown, and why. */
function unreadable({ queue, partition, from, to, error }) {
  const range = from === to ? `Message ${from}` : `Messages ${from} to ${to}`;
  return h("p", { class: "missing" }, `${range} of ${queue} / ${partition} cannot be read.`, h("small", null, error));
}

/** Opens one message beside the page. */
function inspect(row, changed) {
  const about = h("div", null, h("p", { class: "note" }, "Loading…"));
  dialog(
    row.transactionId,
    (close) => [
      h(
        "div",
        { class: "actions" },
        button(
          "Push a copy",
          () => {
            close();
            const headers = row.headers && pretty(row.headers);
            push({ queue: row.queue, partition: row.partition, payload: pretty(row.payload), headers }, changed);
          },
          "main",
        ),
        row.status !== "cancelled" &&
          button(
            "Cancel message",
            () => {
              close();
              cancelMessage(row, changed);
            },
            "danger",
          ),
        jobLink("View job", row),
        link("View traces", "traces", row.partitionId, row.transactionId),
        keyLink("View customer key", row.queue, row.partition),
      ),
      payloadSection(row.payload),
      headersSection(row.headers),
      facts([
        ["Queue", row.queue],
        ["Partition", link(row.partition, "partitions", row.queue, row.partition)],
        ["Offset", String(row.offset)],
        ["Pushed at", when(row.createdAt)],
        row.id && ["Producer", row.producerSub],
        row.id && ["Message ID", row.id],
        row.traceId && ["Trace ID", row.traceId],
        row.isEncrypted && ["Encrypted at rest", "yes"],
      ]),
      h("h3", null, "Consumer groups"),
      about,
    ],
    { side: true },
  );
  fill(about, () => groupStates(row), (states) => states);
}

async function groupStates({ queue, partition, partitionId, transactionId, offset }) {
  const newest = await get(`api/v1/messages/${segment(partitionId)}/${segment(transactionId)}`);
  if (newest.offset === offset) return read(newest);
  // That route has only the newest message with an ID, such as the copy of a replay.
  const own = (await allMatches({ queue, partition, transactionId })).find((job) => job.offset === offset);
  if (!own) return h("p", { class: "note" }, "This message is no longer stored.");
  const state = ({ status, explanation }) => [badge(...(STATES[status] ?? STATES.unknown)), h("small", null, withTimes(explanation))];
  return [
    facts(own.groups.map((group) => [named(group.name), state(group)])),
    h("p", { class: "note" }, `A newer message has the same ID, at offset ${newest.offset}.`),
  ];
}

function read({ consumerGroups, status, errorMessage, retryCount }) {
  const cancelled = status === "cancelled" && h("p", { class: "fair" }, "This message is cancelled. No group receives it any more.");
  if (consumerGroups.length === 0) return [cancelled, h("p", { class: "note" }, "No consumer group reads this partition.")];
  const state = (group) => {
    const [word, tone] = STATES[group.status] ?? STATES.unknown;
    if (group.consumed && group.status !== "cancelled") return badge("consumed", "good");
    return badge(group.skipReason ? `${word} ${SKIP_REASONS[group.skipReason]}` : word, tone);
  };
  return [
    cancelled,
    facts(consumerGroups.map((group) => [named(group.name), [group.held ? badge("held", "bad") : state(group), blockerNotes(group)]])),
    status === "dead_letter" &&
      h(
        "p",
        { class: "missing" },
        errorMessage || "Dead-lettered without an error message.",
        h("small", null, `${of(retryCount, "failure")} before its last delivery.`),
      ),
  ];
}
