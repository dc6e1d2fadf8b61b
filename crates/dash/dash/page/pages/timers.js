// Timers of one queue or of all: messages that will be pushed later.

import { Failure, call, get, query, segment } from "../api.js";
import { pages, queueNames, share } from "../browse.js";
import { h } from "../dom.js";
import { local, of } from "../format.js";
import { confirm, known, label, open as dialog, text, values } from "../forms.js";
import { runButton } from "../job-actions.js";
import { seriesId, timerPath } from "../job-payload.js";
import { jobLink } from "../job.js";
import { button, facts, fill, head, link, say, table } from "../parts.js";
import { encodedPayload, headersSection } from "../payload.js";
import { due, when } from "../time.js";

export const title = () => "Timers";

const LIMIT = 100;
/** Timers are listed by queue. These bound the requests and rows for one page of all queues. */
const QUEUES_PER_PAGE = 200;
const QUEUES_AT_ONCE = 5;
const ROWS_PER_QUEUE = 20;

export function open(root, [queue = ""], life, given) {
  const queues = known("queue", queue, { placeholder: "All queues" });
  const filters = h(
    "form",
    { class: "filters" },
    label("Queue", queues.input, queues.list),
    label("Timer key prefix", text("prefix", given.prefix, { placeholder: "Optional" })),
    h("button", { class: "main" }, "Search"),
  );
  let wanted = values(filters);
  const load = async (after, signal) => {
    const { queue: name, prefix } = wanted;
    if (!name) return loadAll(after ?? 0, signal);
    const path = `api/v1/timers/${segment(name)}`;
    if (prefix) return { name, ...(await loadPrefixed(name, prefix, after, signal)) };
    const page = await get(`${path}${query({ after, limit: LIMIT })}`, { signal });
    return { rows: page.rows, name, next: page.nextAfter ?? undefined };
  };
  const list = pages(life, load, (rows, { name, counted, notes = [], failures = [] }) => [
    counted &&
      h(
        "p",
        { class: "note" },
        `${of(counted.count, "timer")} in ${name} with the key prefix “${counted.prefix}”.`,
      ),
    counted?.count !== 0 && timers(rows, name, list.look),
    [...failures, ...notes].map((note) => h("p", { class: "note" }, note)),
  ]);
  filters.oninput = () => {
    queues.input.required = values(filters).prefix !== "";
  };
  filters.onsubmit = (event) => {
    event.preventDefault();
    wanted = values(filters);
    share("timers", [wanted.queue], { prefix: wanted.prefix });
    list.again();
  };
  root.append(
    head("Timers", "A timer pushes a message to a queue, once or on a schedule."),
    filters,
    list.element,
  );
  queueNames(life, queues.fill);
  list.again();
}

/** The route lists the keys after a given one, in order. So the list starts after the prefix, which may itself be a key. */
async function loadPrefixed(queue, prefix, after, signal) {
  const path = `api/v1/timers/${segment(queue)}`;
  const canBeRead = prefix !== "." && prefix !== "..";
  const [page, counted, exact] = await Promise.all([
    get(`${path}${query({ after: after ?? prefix, limit: LIMIT })}`, { signal }),
    get(`${path}${query({ mode: "count", prefix })}`, { signal }),
    after === undefined && canBeRead ? get(timerPath({ queue, timerKey: prefix }), { signal }) : undefined,
  ]);
  const rows = page.rows.filter((row) => row.timerKey.startsWith(prefix));
  const next = rows.length === page.rows.length ? (page.nextAfter ?? undefined) : undefined;
  return { rows: exact?.found ? [exact, ...rows] : rows, counted, next };
}

/** The first timers of each queue, from the queue at the position `first` on. */
async function loadAll(first, signal) {
  const { queues } = await get("api/v1/resources/queues?stats=lanes", { signal });
  const end = Math.min(queues.length, first + QUEUES_PER_PAGE);
  const rows = [];
  const notes = [];
  const failures = [];
  const add = async ({ name }) => {
    try {
      const page = await get(`api/v1/timers/${segment(name)}${query({ limit: ROWS_PER_QUEUE })}`, { signal });
      rows.push(...page.rows);
      if (page.truncated) notes.push([link(name, "timers", name), " has more timers, which may be due earlier."]);
    } catch (failure) {
      if (!(failure instanceof Failure)) throw failure;
      failures.push(`Cannot list the timers of ${name}: ${failure.message}`);
    }
  };
  let next = first;
  for (; next < end && rows.length < LIMIT; next += QUEUES_AT_ONCE) {
    await Promise.all(queues.slice(next, next + QUEUES_AT_ONCE).map(add));
  }
  const isLast = next >= queues.length;
  notes.push(isLast ? "To see the timers of a queue that does not exist yet, enter its name." : "The next page covers more queues.");
  rows.sort((a, b) => a.deliverAt.localeCompare(b.deliverAt));
  return { rows, notes, failures, next: isLast ? undefined : next };
}

/** The first timers of all queues, for the Jobs page. */
export function someTimers(life, limit) {
  const load = async (_, signal) => {
    const { rows, next, failures } = await loadAll(0, signal);
    return { rows: rows.slice(0, limit), isPartial: rows.length > limit || next !== undefined, failures };
  };
  const list = pages(life, load, (rows, { isPartial, failures }) => [
    timers(rows, "", list.look),
    failures.map((failure) => h("p", { class: "note" }, failure)),
    h("p", { class: "note" }, isPartial ? "This list is incomplete. " : "For a queue that has only timers, or that you may not list, enter its name in ", link("All timers", "timers")),
  ]);
  list.look();
  return list.element;
}

const timerJob = (text, row) => jobLink(text, { ...row, transactionId: row.cron ? seriesId(row.txn) : row.txn });

const schedule = (row) => (row.cron ? `${row.cron} (${row.timezone})` : "Once");

const timers = (rows, queue, changed) =>
  table({
    label: "Timers",
    rows,
    key: (row) => JSON.stringify([row.queue, row.timerKey]),
    empty: queue ? `No timers scheduled for ${queue}.` : "No timers found.",
    columns: [
      {
        title: "Timer key",
        cell: (row) => [
          h("button", { type: "button", class: "link", onclick: () => inspect(row) }, row.timerKey),
          h("small", { class: "less" }, timerJob("View job", row)),
        ],
      },
      ...(queue ? [] : [{ title: "Queue", cell: (row) => link(row.queue, "timers", row.queue) }]),
      { title: "Due", cell: (row) => due(row.deliverAt) },
      { title: "Schedule", cell: schedule },
      { title: "Partition", more: true, cell: (row) => row.partition },
      { title: "Transaction ID", more: true, cell: (row) => timerJob(row.txn, row) },
      {
        title: h("span", { class: "unseen" }, "Actions"),
        cell: (row) =>
          h(
            "div",
            { class: "row-actions" },
            runButton({ ...row, transactionId: row.txn, scheduledFor: row.deliverAt }, changed, "quiet"),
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
        ["Due", h("span", null, when(row.deliverAt), `, ${local(row.deliverAt, { seconds: true })}`)],
        ["Schedule", schedule(row)],
        ["Transaction ID", row.txn],
        ["Message ID", row.messageId],
        ["Producer", row.producerSub],
        ["Created", when(row.createdAt)],
        ["Updated", when(row.updatedAt)],
      ]),
    ],
    { side: true },
  );
  fill(
    payload,
    () => get(timerPath(row)),
    (timer) =>
      timer.found
        ? encodedPayload(timer.payload)
        : h("p", { class: "note" }, "This timer has already fired or been deleted."),
  );
}

/** A recurring timer gets a new due time and new IDs with each occurrence. */
function isSameTimer(listed, current) {
  const identity = ({ cron, timezone, partition, txn, messageId, deliverAt }) =>
    JSON.stringify(cron ? [cron, timezone, partition, seriesId(txn)] : [messageId, deliverAt, partition, txn]);
  return identity(listed) === identity(current);
}

function cancel(row, changed) {
  confirm({
    title: `Delete timer ${row.timerKey}?`,
    about: row.cron
      ? `It will push no more messages to ${row.queue}.`
      : `Its message will not be pushed to ${row.queue}.`,
    action: "Delete timer",
    send: async () => {
      // The route deletes whichever timer has the key, and has no condition.
      const current = await get(timerPath(row));
      if (current.found && !isSameTimer(row, current)) {
        changed();
        throw new Failure(409, "The timer was replaced after it was listed, so it was not deleted. Close this dialog and check the list.");
      }
      const done = current.found ? await call("DELETE", timerPath(row)) : { ok: false };
      say(
        done.ok
          ? `Deleted timer ${row.timerKey}.`
          : `Timer ${row.timerKey} was not found. It may have already fired.`,
      );
      changed();
    },
  });
}
