// The payload of one match of a job lookup. An ID can be used again, so it never selects alone.

import { Failure, call, get, query, segment } from "./api.js";
import { h, show } from "./dom.js";
import { button, fill } from "./parts.js";
import { encodedPayload, headersSection, payloadSection } from "./payload.js";

/**
 * @typedef {import("./job.js").Job} Job
 * @typedef {{ payload: unknown, headers?: Record<string, string> }} Content
 * @typedef {{ payload: string, headers?: Record<string, string>, txn: string, cron?: string, timezone?: string }} Timer
 */

/**
 * @param {Job} job
 * @param {{ isEager: boolean, isDrawn: boolean }} options Whether it loads without being asked for, and whether the page has it already.
 */
export function jobPayload(job, { isEager, isDrawn }) {
  if (job.source === "history" || (job.source === "timer" && !job.timerKey)) return null;
  if (isDrawn) return h("div", { "data-key": "payload", "data-kept": true });
  const root = h("div", { class: "payload", "data-key": "payload", tabindex: "-1" });
  const load = async () => {
    root.ariaBusy = "true";
    await fill(root, () => content(job).catch(explain), (/** @type {unknown} */ shown) => shown);
    root.ariaBusy = "false";
  };
  const reveal = () => {
    root.focus();
    load();
  };
  if (isEager) load();
  else show(root, button("Show payload", reveal));
  return root;
}

/** @param {Error} failure */
function explain(failure) {
  failure.message = `Cannot read the payload: ${failure.message}`;
  throw failure;
}

/** @param {Job} job */
async function content(job) {
  if (job.source === "timer") {
    const { payload, headers, cron, timezone } = await pendingTimer(job);
    const schedule = cron && [h("h3", null, "Schedule"), h("p", null, h("code", null, cron), ` (${timezone})`)];
    return [schedule, h("h3", null, "Payload"), encodedPayload(payload), headersSection(headers)];
  }
  const failed = job.groups.find(({ deadLetterId }) => deadLetterId);
  const { payload, headers } = await (failed ? deadLetter(job, failed) : message(job));
  return [payloadSection(payload), headersSection(headers)];
}

/** @type {(job: Job) => Promise<Content>} */
async function message({ queue, partition, partitionId, transactionId, offset }) {
  const options = { body: { entries: [{ queue, partition, offset, maxBytes: 1 }] }, exact: true };
  const [{ records, error }] = (await call("POST", "api/v1/fetch", options)).entries;
  if (error) throw new Failure(0, error === "CORRUPT_MESSAGE" ? "its record is damaged." : `it is no longer stored (${error}).`);
  if (records[0]?.offset === offset) return records[0];
  // A fetch skips cancelled messages. This route has them, but only the newest with an ID.
  const newest = await get(`api/v1/messages/${partitionId}/${segment(transactionId)}`, { exact: true });
  if (newest.offset !== offset) throw new Failure(0, "it was cancelled or removed, and a newer message has its ID.");
  return newest;
}

/** @type {(job: Job, group: import("./job.js").Group) => Promise<Content>} */
async function deadLetter({ queue, partition }, { name, deadLetterId, lastError }) {
  // No route reads one dead letter, so this lists those of its millisecond.
  const failed = Date.parse(lastError?.at ?? "");
  const [from, to] = [failed, failed + 1].map((time) => new Date(time).toISOString());
  for (let offset = 0; ; ) {
    /** @type {{ messages: (Content & { id: string })[] }} */
    const { messages } = await get(`api/v1/dlq${query({ queue, partition, consumerGroup: name, from, to, offset })}`, { exact: true });
    const found = messages.find(({ id }) => id === deadLetterId);
    if (found) return found;
    if (messages.length === 0) throw new Failure(0, "its dead letter was replayed or deleted.");
    offset += messages.length;
  }
}

/** @param {Job} job */
export const timerPath = ({ queue, timerKey }) => `api/v1/timers/${segment(queue)}/${segment(timerKey)}`;

/**
 * The ID of a recurring timer's job, without the time of the occurrence.
 * @param {string} id
 */
export const seriesId = (id) => id.replace(/@[^@]*$/, "");

/**
 * Reads a job's timer. Fails if its key now belongs to another one.
 * @type {(job: Job) => Promise<Timer>}
 */
export async function pendingTimer(job) {
  const timer = await get(timerPath(job));
  if (!timer.found) throw new Failure(404, "The timer has already fired or been cancelled.");
  const isSameJob = timer.cron
    ? job.transactionId.includes("@") && seriesId(timer.txn) === seriesId(job.transactionId)
    : timer.txn === job.transactionId && timer.deliverAt === job.scheduledFor;
  if (!isSameJob || timer.partition !== job.partition) throw new Failure(409, "The timer was replaced after this page was loaded.");
  return timer;
}
