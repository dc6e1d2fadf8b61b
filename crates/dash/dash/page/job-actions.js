// Retrying, replaying, running and cancelling one job. Each action first says what else it affects.

import { Failure, call, get, query, segment } from "./api.js";
import { WAITS } from "./control.js";
import { h } from "./dom.js";
import { group as named } from "./format.js";
import { form, open } from "./forms.js";
import { pendingTimer, seriesId, timerPath } from "./job-payload.js";
import { button, fill, say } from "./parts.js";
import { cancelById } from "./removal.js";

/**
 * @typedef {import("./job.js").Job} Job
 * @typedef {import("./job.js").Group} Group
 *
 * @typedef {object} Action
 * @property {string} name
 * @property {"main" | "danger"} kind
 * @property {string} question
 * @property {() => Promise<(string | false)[]>} effects
 * @property {() => Promise<string>} send Returns the outcome as a sentence.
 */

/** The statuses with which an action is refused because the job has moved on. */
const STALE = [404, 409];
/** The broker writes an event shortly after its action, or drops it. */
const EVENT_POLLS = 20;
const EVENT_POLL_MS = 150;

/**
 * The button that applies to a job's state in one group, if any.
 * @type {(job: Job, group: Group, changed: () => void) => HTMLElement | false}
 */
export function groupButton(job, group, changed) {
  if (group.deadLetterId) return offer(replay(job, group), changed);
  return canRetry(group) && offer(retry(job, group), changed);
}

/**
 * The button that cancels a job, unless it has ended in every group.
 * @type {(job: Job, changed: () => void) => HTMLElement | false}
 */
export function cancelButton(job, changed) {
  if (job.timerKey) return offer(cancelTimer(job), changed);
  const isOpen = job.status === "pending" || job.groups.some(({ state }) => state !== "ended");
  return isOpen && job.status !== "cancelled" && offer(cancel(job), changed);
}

/**
 * The button that fires a job's timer, if it has one.
 * @type {(job: Job, changed: () => void, look?: string) => HTMLElement | false}
 */
export const runButton = (job, changed, look) => Boolean(job.timerKey) && offer(runTimer(job), changed, look);

/** @param {Group} group */
function canRetry({ state, reason, ahead, lastError, blockedBy }) {
  if (!WAITS.includes(reason ?? "")) return false;
  if (lastError) return true;
  const waitsForAnother = ahead !== 0 || Boolean(blockedBy) || reason === "held";
  // A job that is in backoff before its first delivery waits for a worker that may still run.
  return !waitsForAnother && (state === "retrying" || reason === "key_delayed");
}

/** @type {(action: Action, changed: () => void, look?: string) => HTMLElement} */
function offer({ name, kind, question, effects, send }, changed, look = kind) {
  /** @type {(failure: Failure & { status: number }) => never} */
  const refused = (failure) => {
    if (STALE.includes(failure.status)) changed();
    throw failure;
  };
  const dialog = (/** @type {() => void} */ close) => {
    const confirmed = async () => {
      say(await send().catch(refused));
      close();
      changed();
    };
    // The dialog has "Close". A "Cancel" beside "Cancel job" would be ambiguous.
    const draw = (/** @type {(string | false)[]} */ lines) =>
      form({ fields: lines.map((line) => line && h("p", null, line)), note: null, action: name, kind, send: confirmed, cancel: null });
    const body = h("div", null, h("p", { class: "note" }, "Loading…"));
    fill(body, () => effects().catch(refused), draw);
    return body;
  };
  return button(name, () => open(question, dialog), look);
}

/** @type {(route: string, body: object) => Promise<any>} */
function post(route, body) {
  const options = { body, exact: false };
  return call("POST", `api/v1/${route}`, options);
}

/** @type {(job: Job, group: Group) => Action} */
function retry({ queue, partition, transactionId, offset }, { name, state, lastError }) {
  const cursor = { queue, partition, consumerGroup: name };
  return {
    name: "Retry now",
    kind: "main",
    question: `Retry ${transactionId} for ${named(name)}?`,
    async effects() {
      const [lag] = (await get(`api/v1/resources/partition-lag${query(cursor)}`)).partitions;
      return [
        `This ends the job's wait for ${named(name)}. Other groups are not affected.`,
        lag?.unordered
          ? `Every other held or waiting job of the unordered partition ${partition} is retried too.`
          : `The other unfinished jobs of ${partition} keep their order, and may be delivered in the same batch.`,
        "If a worker has delayed the job's customer key, for example after a 429, that delay ends for all jobs of that customer.",
        `Its failures still count${state === "held" ? ", so it is held again if it fails" : " towards the retry limit"}.`,
        Boolean(lag?.paused) && "The partition is paused. Nothing is delivered until it is resumed.",
      ];
    },
    async send() {
      // With the offset, a stale page cannot retry the job that has failed since. With the time, a repetition uses no further attempt.
      await post("unblock", { ...cursor, action: "retry", offset, failedBy: lastError?.at });
      return `Retrying ${transactionId}.`;
    },
  };
}

/**
 * Waits briefly for the event of a replay, so that the page does not reload without it.
 * @type {(job: Job, group: string) => Promise<void>}
 */
async function replayRecorded({ queue, partition, transactionId, offset, timelineEnabled }, group) {
  /** @param {import("./job.js").Entry} entry */
  const isReplay = (entry) => entry.type === "replayed" && entry.offset === offset && entry.consumerGroup === group;
  for (let polls = 0; timelineEnabled && polls < EVENT_POLLS; polls += 1) {
    await new Promise((resolve) => setTimeout(resolve, EVENT_POLL_MS));
    try {
      /** @type {{ jobs: Job[], nextCursor: string | null }} */
      const { jobs, nextCursor } = await get(`api/v1/jobs${query({ queue, partition, transactionId })}`);
      if (nextCursor !== null || jobs.some(({ timeline }) => timeline.some(isReplay))) return;
    } catch (failure) {
      // The replay has succeeded, and the reload reports a failure of the lookup.
      if (failure instanceof Failure) return;
      throw failure;
    }
  }
}

/** @type {(failure: Failure) => never} */
function withoutApiOption(failure) {
  failure.message = failure.message.replace("with failedGroupOnly=false", "for all groups, from the Dead letters page");
  throw failure;
}

/** @type {(job: Job, group: Group) => Action} */
function replay(job, { name, deadLetterId }) {
  const { partition, transactionId, offset } = job;
  return {
    name: "Replay",
    kind: "main",
    question: `Replay ${transactionId} for ${named(name)}?`,
    effects: async () => [
      `This deletes the dead letter, and appends a copy with the same ID to ${partition}, behind any newer jobs.`,
      `Only ${named(name)} receives the copy. The dead letters of other groups stay.`,
      "If the group conflates and has a newer message, the dead letter is deleted without a copy.",
    ],
    async send() {
      const { result, replayedAs } = await post(`dlq/${segment(deadLetterId)}/replay`, { failedGroupOnly: true }).catch(withoutApiOption);
      if (result === "duplicate") throw new Failure(409, "The partition already has a replay of this job. The dead letter was kept.");
      await replayRecorded(job, name);
      // Without a copy, the response has the offset of the original.
      if (replayedAs.offset === offset) return `Deleted the dead letter of ${transactionId}. A newer message has taken its place.`;
      return `Replayed ${transactionId} for ${named(name)}.`;
    },
  };
}

/** @type {(job: Job) => Action} */
function cancel(job) {
  return {
    name: "Cancel job",
    kind: "danger",
    question: `Cancel ${job.transactionId} for all groups?`,
    effects: async () => [
      "No group receives the job afterwards, and the jobs behind it no longer wait for its retries. This cannot be undone.",
      "A handler that is already running may still finish and take effect.",
      job.kind
        ? `This cancels every job of the kind ${job.kind} with this ID in ${job.queue} / ${job.partition}, including replays and delayed jobs. Dead letters stay.`
        : `This cancels every message with this ID in ${job.queue} / ${job.partition}, including replays and later pushes that are stored by now. ` +
          "Dead letters and timers with this ID stay.",
    ],
    send: () => cancelById(job),
  };
}

/** @type {(job: Job) => Action} */
function runTimer(job) {
  let openedAt = "";
  return {
    name: "Run now",
    kind: "main",
    question: `Run timer ${job.timerKey} now?`,
    async effects() {
      openedAt = new Date().toISOString();
      const { cron } = await pendingTimer(job);
      return cron
        ? [`This pushes one extra job to ${job.queue}, with an ID of its own.`, `The timer keeps its schedule (${cron}).`]
        : [`This pushes the job to ${job.queue} now, instead of at its due time. The timer then ends.`];
    },
    async send() {
      // The route fires whichever timer has the key, and the dialog may have been open for long.
      const { cron, txn } = await pendingTimer(job);
      // With one ID for each dialog, a second attempt after a lost response adds no job.
      const id = cron ? `${seriesId(txn)}@run-${openedAt}` : undefined;
      const [result] = (await post("timers", [{ op: "run", queue: job.queue, timerKey: job.timerKey, txn: id }])).results;
      if (result.status !== "due") throw new Failure(404, "The timer has already fired or been cancelled.");
      return `Timer ${job.timerKey} is pushing the job ${result.txn}.`;
    },
  };
}

/** @type {(job: Job) => Action} */
function cancelTimer(job) {
  return {
    name: "Cancel timer",
    kind: "danger",
    question: `Cancel timer ${job.timerKey}?`,
    async effects() {
      const { cron } = await pendingTimer(job);
      return [
        cron ? `The timer recurs (${cron}). This cancels all its future jobs, not only the next.` : `The job will not be pushed to ${job.queue}.`,
        "Jobs that were already pushed stay. This cannot be undone, and a lookup no longer finds the timer.",
      ];
    },
    async send() {
      // The dialog may have been open for long, so another job can have the key by now.
      const pending = await pendingTimer(job);
      const { ok, txn } = await call("DELETE", timerPath(job) + query({ ifTxn: pending.cron ? undefined : pending.txn }));
      if (!ok) throw new Failure(404, "The timer has already fired, or been cancelled or replaced.");
      return `Cancelled timer ${job.timerKey} with the job ${txn}.`;
    },
  };
}
