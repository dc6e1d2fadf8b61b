// Dead letters: why, replay, and removing those of a queue.

import { call, get, query, segment } from "../api.js";
import { pages, queueNames } from "../browse.js";
import { h, show } from "../dom.js";
import { count, group as named, of, pretty } from "../format.js";
import { choice, confirm, field, form, known, label, open as dialog, text, values } from "../forms.js";
import { bar, button, facts, fill, head, moment, say, table, when } from "../parts.js";

export const title = () => "Dead letters";

const LIMIT = 50;

export function open(root, [queue = ""], life) {
  const queues = known("queue", queue, { placeholder: "any queue" });
  const filters = h(
    "form",
    { class: "filters" },
    label("Queue", queues.input, queues.list),
    label("Group", text("consumerGroup", "", { placeholder: "any" })),
    h("button", { class: "main" }, "Look"),
  );
  const purge = h("div", { class: "purge" });
  const reasons = h("div");
  const load = async (offset = 0, signal) => {
    const what = values(filters);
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
    if (what.queue && total > 1) {
      fill(reasons, () => get(`api/v1/analytics/dlq-signatures${query({ queue: what.queue })}`), signatures);
    } else show(reasons);
    return letters(rows, list.look);
  });
  filters.onsubmit = (event) => {
    event.preventDefault();
    list.again();
  };
  root.append(
    head("Dead letters", "Messages that their consumers gave up on, the latest first."),
    filters,
    purge,
    reasons,
    list.element,
  );
  queueNames(life, queues.fill);
  list.again();
}

/** Errors that differ in numbers and ids only, counted together. */
const signatures = ({ signatures: found, sample }) =>
  table({
    label: "Why",
    rows: found,
    key: (row) => row.text,
    empty: "No reason is known.",
    columns: [
      { title: `Why, of the latest ${of(sample, "letter")}`, cell: (row) => h("span", { class: "brief" }, row.text) },
      { title: "Letters", number: true, cell: (row) => bar(count(row.n), row.n / sample) },
    ],
  });

const letters = (rows, changed) =>
  table({
    label: "Dead letters",
    rows,
    key: (row) => row.id,
    empty: "There is none. That is how it should be.",
    columns: [
      { title: "Given up", cell: (row) => when(row.failedAt) },
      {
        title: "Message",
        cell: (row) =>
          h("button", { type: "button", class: "link", onclick: () => inspect(row, changed) }, row.transactionId),
      },
      { title: "Error", cell: (row) => h("span", { class: "brief" }, row.errorMessage || "no reason given") },
      { title: "Queue / partition", more: true, cell: (row) => `${row.queue} / ${row.partition}` },
      { title: "Group", more: true, cell: (row) => named(row.consumerGroup) },
      {
        title: h("span", { class: "unseen" }, "Actions"),
        cell: (row) =>
          h(
            "div",
            { class: "row-actions" },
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
      ),
      h("h3", null, "Error"),
      h("pre", { tabindex: "0" }, row.errorMessage || "no reason given"),
      h("h3", null, "Payload"),
      h("pre", { tabindex: "0" }, pretty(row.payload)),
      facts([
        ["Queue", row.queue],
        ["Partition", row.partition],
        ["Offset", String(row.offset)],
        ["Group", named(row.consumerGroup)],
        ["Retries", count(row.retryCount)],
        ["Given up", moment(row.failedAt)],
        ["Pushed", moment(row.createdAt)],
        ["Dead letter", row.id],
      ]),
    ],
    { side: true },
  );
}

const RECIPIENTS = [
  ["all", "Every consumer group"],
  ["failed", "Only the group that failed"],
];

const recipients = () => field("Deliver to", choice("recipients", RECIPIENTS, "all"));

/** A replay names the letter, not the message: a second one finds nothing to move. */
function replay(row, changed) {
  dialog("Replay a dead letter", (close) =>
    form({
      fields: [
        h("p", null, "A copy goes to the end of the partition, and this letter is removed, in one step."),
        field("Queue", text("queue", row.queue, { required: true })),
        field("Partition", text("partition", row.partition, { required: true })),
        recipients(),
      ],
      action: "Replay",
      cancel: close,
      send: async ({ queue, partition, recipients }) => {
        const body = { queue, partition, failedGroupOnly: recipients === "failed" };
        const done = await call("POST", `api/v1/dlq/${segment(row.id)}/replay`, { body });
        if (done.result === "duplicate") {
          return h(
            "p",
            { class: "fair" },
            "Such a copy is there already: nothing was written, and the letter stays.",
            h("small", null, `At offset ${count(done.replayedAs.offset)}.`),
          );
        }
        close();
        say(`Replayed into ${done.queue} / ${done.partition}, at offset ${count(done.replayedAs.offset)}.`);
        changed();
        return undefined;
      },
    }),
  );
}

function removal({ queue, consumerGroup }, total, changed) {
  if (total === 0) return null;
  if (!queue)
    return h("p", { class: "note" }, `${of(total, "letter")}. To remove all of a queue, choose the queue first.`);
  const whose = consumerGroup ? `${named(consumerGroup)} on ${queue}` : queue;
  const ask = () =>
    confirm({
      title: `Remove the dead letters of ${whose}?`,
      about: `${of(total, "letter")} will be gone for good.`,
      action: "Remove them",
      send: async () => {
        const { deleted } = await call("DELETE", `api/v1/dlq${query({ queue, consumerGroup })}`);
        say(`${of(deleted, "dead letter")} of ${whose} removed.`);
        changed();
      },
    });
  const redrive = () =>
    confirm({
      title: `Replay the dead letters of ${whose}?`,
      about: `${of(total, "dead letter")} will be appended to their partitions, oldest first.`,
      fields: [recipients()],
      action: "Replay",
      kind: "main",
      send: async ({ recipients }) => {
        const filter = { queue, consumerGroup, failedGroupOnly: recipients === "failed" };
        const done = await call("POST", `api/v1/dlq/replay${query(filter)}`);
        say(`${of(done.replayed, "dead letter")} replayed, ${count(done.remaining)} remaining.`);
        changed();
      },
    });
  const actions = [button("Redrive all", redrive), " ", button("Remove all of them", ask, "danger")];
  return h("p", { class: "note" }, `${of(total, "letter")}. `, actions);
}
