// Timers of a queue: messages that will be pushed later.

import { call, get, query, read, segment } from "../api.js";
import { pages, queueNames } from "../browse.js";
import { h } from "../dom.js";
import { of, pretty } from "../format.js";
import { confirm, known, label, open as dialog, text, values } from "../forms.js";
import { button, facts, fill, head, moment, say, table, when } from "../parts.js";
import { headersSection } from "../payload.js";

export const title = () => "Timers";

const LIMIT = 100;

export function open(root, [queue = ""], life) {
  const queues = known("queue", queue, { required: true });
  const filters = h(
    "form",
    { class: "filters" },
    label("Queue", queues.input, queues.list),
    label("Count by key prefix", text("prefix", "", { placeholder: "Optional" })),
    h("button", { class: "main" }, "Search"),
  );
  const load = async (after, signal) => {
    const { queue: name, prefix } = values(filters);
    const path = `api/v1/timers/${segment(name)}`;
    const page = await get(`${path}${query({ after, limit: LIMIT })}`, { signal });
    const counted = prefix ? await get(`${path}${query({ mode: "count", prefix })}`, { signal }) : undefined;
    return { rows: page.rows, name, counted, next: page.nextAfter ?? undefined };
  };
  const list = pages(life, load, (rows, { name, counted }) => [
    counted &&
      h(
        "p",
        { class: "note" },
        `${of(counted.count, "timer")} in ${name} with the key prefix “${counted.prefix}”.`,
      ),
    timers(rows, name, list.look),
  ]);
  const hint = h("p", { class: "empty" }, "Select a queue.");
  hint.hidden = queue !== "";
  filters.onsubmit = (event) => {
    event.preventDefault();
    hint.hidden = true;
    list.again();
  };
  root.append(
    head("Timers", "A timer pushes a message to a queue, once or on a schedule."),
    filters,
    hint,
    list.element,
  );
  queueNames(life, queues.fill);
  if (queue) list.again();
}

const schedule = (row) => (row.cron ? `${row.cron} (${row.timezone})` : "Once");

const timers = (rows, queue, changed) =>
  table({
    label: "Timers",
    rows,
    key: (row) => row.timerKey,
    empty: `No timers scheduled for ${queue}.`,
    columns: [
      {
        title: "Key",
        cell: (row) => h("button", { type: "button", class: "link", onclick: () => inspect(row) }, row.timerKey),
      },
      { title: "Due", cell: (row) => when(row.deliverAt) },
      { title: "Schedule", cell: schedule },
      { title: "Partition", more: true, cell: (row) => row.partition },
      { title: "Transaction ID", more: true, cell: (row) => row.txn },
      {
        title: h("span", { class: "unseen" }, "Actions"),
        cell: (row) =>
          h(
            "div",
            { class: "row-actions" },
            button("Delete", () => cancel(row, changed), "quiet"),
          ),
      },
    ],
  });

function inspect(row) {
  const payload = h("div");
  dialog(
    row.timerKey,
    () => [
      h("h3", null, "Payload"),
      payload,
      headersSection(row.headers),
      facts([
        ["Queue", row.queue],
        ["Partition", row.partition],
        ["Due", moment(row.deliverAt)],
        ["Schedule", schedule(row)],
        ["Transaction ID", row.txn],
        ["Message ID", row.messageId],
        ["Producer", row.producerSub],
        ["Created", moment(row.createdAt)],
        ["Updated", moment(row.updatedAt)],
      ]),
    ],
    { side: true },
  );
  fill(
    payload,
    () => get(`api/v1/timers/${segment(row.queue)}/${segment(row.timerKey)}`),
    (timer) =>
      timer.found
        ? h("pre", { tabindex: "0" }, decoded(timer.payload))
        : h("p", { class: "note" }, "This timer has already fired or been deleted."),
  );
}

/** A payload in base64, as JSON where it is some. */
function decoded(base64) {
  const bytes = Uint8Array.from(atob(base64), (letter) => letter.charCodeAt(0));
  const found = new TextDecoder().decode(bytes);
  const value = read(found, true);
  return value === undefined ? found : pretty(value);
}

function cancel(row, changed) {
  confirm({
    title: `Delete timer ${row.timerKey}?`,
    about: row.cron
      ? `It will push no more messages to ${row.queue}.`
      : `Its message will not be pushed to ${row.queue}.`,
    action: "Delete timer",
    send: async () => {
      const done = await call("DELETE", `api/v1/timers/${segment(row.queue)}/${segment(row.timerKey)}`);
      say(
        done.ok
          ? `Deleted timer ${row.timerKey}.`
          : `Timer ${row.timerKey} was not found. It may have already fired.`,
      );
      changed();
    },
  });
}
