// One match of a job lookup, and links to the job's page.

import { Failure, get, query } from "./api.js";
import { h } from "./dom.js";
import { count, group as named, of, pretty } from "./format.js";
import { cancelButton, groupButton, runButton } from "./job-actions.js";
import { jobPayload } from "./job-payload.js";
import { badge, facts, link, table, to } from "./parts.js";
import { due, when, withTimes } from "./time.js";

/**
 * @typedef {object} Group
 * @property {string} name
 * @property {string} state
 * @property {string} status
 * @property {string} explanation
 * @property {string | null} until
 * @property {{ error: string, at: string } | null} lastError
 * @property {string | null} deadLetterId
 * @property {string | null} reason
 * @property {number | null} ahead
 * @property {number | null} failures
 * @property {number | null} deliveries
 * @property {number | null} retryCount A dead letter's failures before its last delivery.
 * @property {number | null} [retryLimit]
 * @property {Blocker | null} [blockedBy]
 * @property {{ value: unknown, at: string } | null} [progress]
 *
 * @typedef {{ transactionId: string, partition: string, lastError?: { error: string } | null }} Blocker
 *
 * @typedef {object} Entry
 * @property {string} type
 * @property {string} text
 * @property {string} at
 * @property {string | null} consumerGroup
 * @property {number | null} offset
 * @property {string | null} worker
 * @property {string | null} error
 * @property {string | null} eventType
 * @property {unknown} data
 *
 * @typedef {object} Batch Its names are those of its finishing job.
 * @property {string} queue
 * @property {string} partition
 * @property {string} kind
 * @property {string} transactionId
 * @property {string} state
 * @property {string | null} reason
 * @property {number} total
 * @property {number} pending
 * @property {number} completed
 * @property {number} failed
 * @property {number} cancelled
 * @property {string} openedAt
 * @property {string} deadline
 *
 * @typedef {object} Job
 * @property {string} queue
 * @property {string} partition
 * @property {string | null} partitionId
 * @property {string} transactionId
 * @property {string | null} [kind]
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
 * @property {Batch | null} [batch] Of a finishing job or a part.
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

/** By a batch's reason, or by its state while it has none. */
const BATCH_EXPLANATIONS = new Map([
  ["open", "Its producer has not sealed it, and can add more parts."],
  ["sealed", "The finishing job runs when every part has ended."],
  ["done", "Every part has ended."],
  ["deadline", "It reached its deadline. No part was cancelled for that."],
  ["cancelled", "It was cancelled."],
]);

/** @param {string} code */
const stateBadge = (code) => (Object.hasOwn(JOB_STATES, code) ? badge(...JOB_STATES[code]) : badge(code, "fair"));

/** @param {import("./pages/job.js").Wanted} job */
export const jobAddress = ({ transactionId, queue, partition }) => to("job", transactionId) + query({ queue, partition });

const LOOKUP_REQUESTS_MAX = 100;

/** @type {(wanted: import("./pages/job.js").Wanted, signal?: AbortSignal) => Promise<Job[]>} */
export async function allMatches(wanted, signal) {
  const jobs = [];
  let cursor;
  for (let sent = 0; sent < LOOKUP_REQUESTS_MAX; sent += 1) {
    /** @type {{ jobs: Job[], nextCursor: string | null }} */
    const step = await get(`api/v1/jobs${query({ ...wanted, cursor })}`, { signal, exact: true });
    jobs.push(...step.jobs);
    cursor = step.nextCursor;
    if (cursor === null) return jobs;
  }
  throw new Failure(0, "There are too many messages to search for this job.");
}

/** @type {(text: string, job: import("./pages/job.js").Wanted) => HTMLElement} */
export const jobLink = (text, job) => h("a", { href: jobAddress(job) }, text);

/** @param {string} text */
const block = (text) => h("pre", { class: "error", tabindex: "0" }, text);

/**
 * Tells the matches of a lookup apart. Matches with the same key have the same payload.
 * @param {Job} job
 */
export const matchKey = ({ queue, partition, source, offset, timerKey, transactionId, scheduledFor, createdAt }) =>
  JSON.stringify([queue, partition, source, offset, timerKey, transactionId, scheduledFor, createdAt]);

/**
 * @param {Job} job
 * @param {{ changed: () => void, loadsPayload: boolean, isDrawn: boolean }} options
 */
export function jobReport(job, { changed, loadsPayload, isDrawn }) {
  const { queue, partition, transactionId, source, offset, createdAt, scheduledFor } = job;
  const message = to("messages", queue, partition) + query({ transactionId });
  const links = source === "message" && [h("a", { href: message }, "View message"), link("View partition", "partitions", queue, partition)];
  const cancel = cancelButton(job, changed);
  return h(
    "section",
    { "data-key": matchKey(job) },
    h("h2", null, `${queue} / ${partition}`),
    job.warning && h("p", { class: "missing" }, withTimes(job.warning)),
    facts([
      ["Status", [stateBadge(job.status), job.explanation && h("small", null, withTimes(job.explanation))]],
      job.kind && ["Kind", job.kind],
      scheduledFor && ["Due", due(scheduledFor)],
      job.timerKey && ["Timer", link(job.timerKey, "timers", queue)],
      source === "timer" && ["Transaction ID", transactionId],
      createdAt && [source === "timer" ? "Created" : "Pushed", when(createdAt)],
      offset !== null && ["Offset", String(offset)],
    ]),
    (links || cancel) && h("div", { class: "actions" }, links, runButton(job, changed), cancel),
    (source === "message" || job.groups.length > 0) && groups(job, changed),
    job.batch && batchReport(job, job.batch),
    jobPayload(job, { isEager: loadsPayload, isDrawn }),
    source !== "timer" && timeline(job),
  );
}

/** @type {(job: Job, changed: () => void) => HTMLElement} */
function groups(job, changed) {
  const { queue, partition, groups: rows } = job;
  const letters = to("dead-letters", queue) + query({ partition });
  /** @type {{ title: string, cell: (row: Group) => unknown }[]} */
  const columns = [
    { title: "Group", cell: (row) => link(named(row.name), "consumers", row.name) },
    { title: "State", cell: (row) => stateBadge(row.state === "ended" ? row.status : row.state) },
    {
      title: "Details",
      cell: (row) => [
        withError(row.explanation, row.lastError?.error),
        row.blockedBy && blocker(queue, row.blockedBy, row.explanation),
        counts(row),
        row.progress && progress(row.progress),
        row.lastError && !row.deadLetterId && h("small", null, "Last unsuccessful delivery ended ", when(row.lastError.at)),
        h("div", { class: "actions" }, groupButton(job, row, changed), row.deadLetterId && h("a", { href: letters }, "View dead letters")),
      ],
    },
  ];
  return table({ label: "Consumer groups", columns, rows, key: undefined, empty: "No consumer group reads this partition." });
}

/**
 * @param {Job} job
 * @param {Batch} batch
 */
function batchReport(job, batch) {
  const { queue, partition, kind, transactionId, state, reason } = batch;
  const isFinishingJob = job.queue === queue && job.partition === partition && job.kind === kind && job.transactionId === transactionId;
  const isFinished = state === "finished";
  const tone = !isFinished || reason === "cancelled" ? "fair" : reason === "done" && batch.failed === 0 ? "good" : "bad";
  const explanation = BATCH_EXPLANATIONS.get(reason ?? state);
  return h(
    "div",
    { class: "batch" },
    h("h3", null, "Batch"),
    facts([
      ["State", [badge(state, tone), explanation && h("small", null, explanation)]],
      ["Finishing job", isFinishingJob ? "This job" : [jobLink(transactionId, { transactionId, queue, partition }), ` (${kind})`]],
      ["Parts", count(batch.total)],
      ["Pending", count(batch.pending)],
      ["Completed", count(batch.completed)],
      ["Failed", count(batch.failed)],
      ["Cancelled", count(batch.cancelled)],
      ["Opened", when(batch.openedAt)],
      !isFinished && ["Deadline", when(batch.deadline)],
    ]),
  );
}

/** @param {{ value: unknown, at: string }} reported */
function progress({ value, at }) {
  const text = typeof value === "string" ? value : JSON.stringify(value);
  return h("div", { class: "reported" }, h("p", null, h("strong", null, "Progress"), ", reported ", when(at)), block(text));
}

/** @type {(queue: string, blockedBy: Blocker, explanation: string) => unknown} */
function blocker(queue, { transactionId, partition, lastError }, explanation) {
  const [, error] = withError(explanation, lastError?.error);
  return [h("p", null, "Waits for job ", jobLink(transactionId, { transactionId, queue, partition })), error];
}

/**
 * Only failures count towards the retry limit. A key delay or an expired lease adds a delivery.
 * @param {Group} group
 */
function counts({ failures, deliveries, retryCount, retryLimit }) {
  if (failures === null && retryCount === null) return null;
  const failed = failures === null ? `${of(retryCount, "failure")} before its last delivery` : of(failures, "failure");
  const limit = typeof retryLimit === "number" && ` (retry limit ${count(retryLimit)})`;
  return h("p", null, h("strong", null, failed), limit, deliveries !== null && ` · ${of(deliveries, "delivery", "deliveries")}`);
}

/** @param {Job} job */
function timeline({ queue, groups: states, timeline: rows, timelineEnabled }) {
  /** @type {{ title: string, more?: boolean, cell: (row: Entry) => unknown }[]} */
  const columns = [
    { title: "Time", cell: (row) => row.type !== "gap" && when(row.at) },
    { title: "Group", cell: (row) => row.consumerGroup && named(row.consumerGroup) },
    { title: "Event", cell: describe },
    { title: "Worker", more: true, cell: (row) => row.worker },
  ];
  const isReplayed = states.some(({ status }) => status === "replayed");
  const empty = isReplayed ? "Any recorded events are shown with the replayed copy." : "No recent failure or trace was found.";
  return [
    h("h3", null, "Timeline"),
    (timelineEnabled || rows.length > 0) && table({ label: "Timeline", columns, rows, key: undefined, empty }),
    !timelineEnabled &&
      h("p", { class: "note" }, "Failures are not recorded. Turn on the timeline in the options of ", link(queue, "queues", queue), "."),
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
  return [withTimes(summary), error && !summary.includes(error) && block(error)];
}
