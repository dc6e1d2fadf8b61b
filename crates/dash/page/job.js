// One match of a job lookup, and links to the job's page.

import { query } from "./api.js";
import { h } from "./dom.js";
import { group as named, local, pretty, utc } from "./format.js";
import { badge, facts, link, table, to, when } from "./parts.js";

/**
 * @typedef {object} Group
 * @property {string} name
 * @property {string} state
 * @property {string} status
 * @property {string} explanation
 * @property {string | null} until
 * @property {{ error: string, at: string } | null} lastError
 * @property {string | null} deadLetterId
 *
 * @typedef {object} Entry
 * @property {string} type
 * @property {string} text
 * @property {string} at
 * @property {string | null} consumerGroup
 * @property {string | null} worker
 * @property {string | null} error
 * @property {string | null} eventType
 * @property {unknown} data
 *
 * @typedef {object} Job
 * @property {string} queue
 * @property {string} partition
 * @property {string} transactionId
 * @property {string} source
 * @property {string} status
 * @property {string} explanation
 * @property {string | null} warning
 * @property {number | null} offset
 * @property {string | null} createdAt
 * @property {string | null} scheduledFor
 * @property {string | null} timerKey
 * @property {Group[]} groups
 * @property {Entry[]} timeline
 * @property {boolean} timelineEnabled
 */

/**
 * The word and the tone of each status of a message.
 * @type {Record<string, [string, string]>}
 */
export const STATES = {
  pending: ["pending", "fair"],
  processing: ["in flight", "fair"],
  completed: ["completed", "good"],
  dead_letter: ["dead letter", "bad"],
  replayed: ["replayed", "fair"],
  purged: ["purged", "bad"],
  dropped: ["dropped", "bad"],
  skipped: ["skipped", "fair"],
  cancelled: ["cancelled", "fair"],
  unknown: ["unknown", "fair"],
};

/** @type {typeof STATES} */
const JOB_STATES = { ...STATES, held: ["held", "bad"], not_stored: ["no longer stored", ""] };

/** @param {string} code */
const stateBadge = (code) => (Object.hasOwn(JOB_STATES, code) ? badge(...JOB_STATES[code]) : badge(code, "fair"));

/** @param {import("./pages/job.js").Wanted} job */
export const jobAddress = ({ transactionId, queue, partition }) => to("job", transactionId) + query({ queue, partition });

/** @type {(text: string, job: import("./pages/job.js").Wanted) => HTMLElement} */
export const jobLink = (text, job) => h("a", { href: jobAddress(job) }, text);

/** @param {string} at */
const time = (at) => h("time", { datetime: at, title: utc(at) }, local(at));

/** @param {string} text */
const block = (text) => h("pre", { class: "error", tabindex: "0" }, text);

/**
 * @param {Job} job
 * @param {Job[]} matches Those of one partition share a timeline.
 */
export function jobReport(job, matches) {
  const { queue, partition, transactionId, source, offset, createdAt, scheduledFor } = job;
  const first = matches.find((it) => it.source !== "timer" && it.queue === queue && it.partition === partition);
  const message = to("messages", queue, partition) + query({ transactionId });
  return h(
    "section",
    null,
    h("h2", null, `${queue} / ${partition}`),
    job.warning && h("p", { class: "missing" }, job.warning),
    facts([
      ["Status", [stateBadge(job.status), job.explanation && h("small", null, job.explanation)]],
      scheduledFor && ["Due", [time(scheduledFor), " (", when(scheduledFor), ")"]],
      job.timerKey && ["Timer", link(job.timerKey, "timers", queue)],
      createdAt && [source === "timer" ? "Created" : "Pushed", time(createdAt)],
      offset !== null && ["Offset", String(offset)],
    ]),
    source === "message" &&
      h("div", { class: "actions" }, h("a", { href: message }, "View message"), link("View partition", "partitions", queue, partition)),
    (source === "message" || job.groups.length > 0) && groups(job),
    (job === first || job.timeline.length > 0) && timeline(job),
  );
}

/** @param {Job} job */
function groups({ queue, partition, groups: rows }) {
  const letters = to("dead-letters", queue) + query({ partition });
  /** @type {{ title: string, cell: (row: Group) => unknown }[]} */
  const columns = [
    { title: "Group", cell: (row) => link(named(row.name), "consumers", row.name) },
    { title: "State", cell: (row) => stateBadge(row.state === "ended" ? row.status : row.state) },
    {
      title: "Details",
      cell: ({ explanation, until, lastError, deadLetterId }) => [
        withError(explanation, lastError?.error),
        lastError && h("small", null, "Last attempt ended ", time(lastError.at)),
        until && h("small", null, "Until ", time(until), " (", when(until), ")"),
        deadLetterId && h("small", null, h("a", { href: letters }, "View dead letters")),
      ],
    },
  ];
  return table({ label: "Consumer groups", columns, rows, key: undefined, empty: "No consumer group reads this partition." });
}

/** @param {Job} job */
function timeline({ queue, timeline: rows, timelineEnabled }) {
  /** @type {{ title: string, more?: boolean, cell: (row: Entry) => unknown }[]} */
  const columns = [
    { title: "Time", cell: (row) => row.type !== "gap" && time(row.at) },
    { title: "Group", cell: (row) => row.consumerGroup && named(row.consumerGroup) },
    { title: "Event", cell: describe },
    { title: "Worker", more: true, cell: (row) => row.worker },
  ];
  const empty = "No failure or trace is recorded.";
  return [
    h("h3", null, "Timeline"),
    (timelineEnabled || rows.length > 0) && table({ label: "Timeline", columns, rows, key: undefined, empty }),
    !timelineEnabled &&
      h("p", { class: "note" }, "Failed attempts are not recorded. Turn on the timeline in the options of ", link(queue, "queues", queue), "."),
  ];
}

/** @param {Entry} entry */
function describe({ type, text, error, eventType, data }) {
  if (type === "trace") return [eventType ? `Trace: ${eventType}` : "Trace", data !== null && block(pretty(data))];
  return withError(text, error);
}

/**
 * An error with a stack gets a block of its own.
 * @param {string} text Ends with the error.
 * @param {string | null} [error]
 */
function withError(text, error) {
  const [summary] = text.split("\n");
  return [summary, error && !summary.includes(error) && block(error)];
}
