// Whether each consumer group is polling or busy, when it last polled, and how many workers it has.

import { get } from "./api.js";
import { hasPause } from "./control.js";
import { h } from "./dom.js";
import { UNKNOWN, about, count, local, of } from "./format.js";
import { badge } from "./parts.js";
import { when } from "./time.js";
import { watch } from "./watch.js";
import { loadWorkers } from "./workers.js";

/**
 * @typedef {object} Poll
 * @property {boolean} polling
 * @property {string | null} lastPolledAt
 * @property {number | null} secondsSincePoll
 *
 * @typedef {{ groups: (Poll & { consumerGroup: string, queue: string })[], observedSeconds: number }} ActivityResponse
 *
 * @typedef {object} Activity
 * @property {Map<string, Poll>} polls
 * @property {number} observedSeconds
 * @property {Map<string, import("./workers.js").Group>} workers
 * @property {boolean} areWorkersKnown
 * @property {import("./control.js").Pause[]} pauses
 *
 * @typedef {object} Group A row of `consumer-groups`.
 * @property {string} name
 * @property {string} queueName
 * @property {string} state
 * @property {number} [liveMembers] Only a Kafka group has it.
 * @property {string} [lastSeenAt] Only a Kafka group has it.
 */

const PAUSES_MAX = 10_000;

/** @type {(group: string, queue: string) => string} */
const key = (group, queue) => JSON.stringify([group, queue]);

/**
 * Polls the leader's view of the consumers. After a failure the activity is unknown: stale data could show a stopped
 * group as active. Returns a function that loads at once.
 * @param {AbortSignal} life
 * @param {(activity: Activity | undefined) => void} changed
 */
export function watchActivity(life, changed) {
  return watch(
    life,
    () => load(life),
    (/** @type {{ data?: Activity, failure?: Error }} */ { data, failure }) => changed(failure ? undefined : data),
  );
}

/** @type {(signal: AbortSignal) => Promise<Activity>} */
async function load(signal) {
  /** @type {[ActivityResponse, import("./workers.js").Report, Pick<Activity, "pauses">]} */
  const [{ groups, observedSeconds }, report, { pauses }] = await Promise.all([
    get("api/v1/resources/consumer-activity", { signal }),
    loadWorkers({ limit: 1 }, signal),
    get(`api/v1/resources/pauses?limit=${PAUSES_MAX}`, { signal }),
  ]);
  return {
    polls: new Map(groups.map((poll) => [key(poll.consumerGroup, poll.queue), poll])),
    observedSeconds,
    workers: new Map(report.groups.map((group) => [key(group.consumerGroup, group.queue), group])),
    areWorkersKnown: report.known,
    pauses,
  };
}

/**
 * A group's state, which is green only if the group is known to be polling, running jobs or to have live Kafka members.
 * @param {Group} group
 * @param {Activity | undefined} activity
 */
export function groupState({ name, queueName, state, liveMembers }, activity) {
  const scopes = [{ queue: queueName }, { queue: queueName, consumerGroup: name }];
  if (scopes.some((scope) => hasPause(scope, activity?.pauses ?? []))) return badge("paused", "fair");
  const isLagging = state === "Lagging";
  const isPolling = Boolean(activity?.polls.get(key(name, queueName))?.polling || liveMembers);
  const isBusy = Boolean(activity?.workers.get(key(name, queueName))?.runningJobs);
  const isKnown = activity && (activity.areWorkersKnown || liveMembers === 0);
  if (isKnown && !isPolling && !isBusy) {
    return badge(liveMembers === 0 ? "no members" : "not polling", isLagging ? "bad" : "fair");
  }
  if (isLagging) return badge("lagging", "bad");
  if (isPolling) return badge("active", "good");
  return isBusy ? badge("busy", "good") : badge("unknown");
}

/**
 * The number of a group's live workers or Kafka members, and of their running jobs.
 * @param {Group} group
 * @param {Activity | undefined} activity
 */
export function workerCount({ name, queueName, liveMembers }, activity) {
  const workers = activity?.workers.get(key(name, queueName));
  const live = activity?.areWorkersKnown ? (workers ? workers.liveWorkers : 0) : null;
  const known = liveMembers ?? live;
  return [known === null ? "unknown" : count(known), workers?.runningJobs ? h("small", null, `${of(workers.runningJobs, "job")} running`) : null];
}

/**
 * The time since a group's last poll.
 * @param {Group} group
 * @param {Activity | undefined} activity
 */
export function lastPoll({ name, queueName, liveMembers, lastSeenAt }, activity) {
  if (liveMembers) return "now";
  if (!activity) return UNKNOWN;
  const poll = activity.polls.get(key(name, queueName));
  if (lastSeenAt && !poll?.polling && lastSeenAt > (poll?.lastPolledAt ?? "")) return when(lastSeenAt);
  if (poll?.lastPolledAt) {
    const seconds = poll.secondsSincePoll ?? 0;
    const shown = seconds < 2 ? "now" : `${about(seconds)} ago`;
    return h("time", { datetime: poll.lastPolledAt, title: local(poll.lastPolledAt) }, shown);
  }
  if (poll?.polling) return "now";
  const title = "Polls are tracked only since the last restart or leader change.";
  return h("span", { title }, `none in ${about(Math.max(1, activity.observedSeconds))}`);
}
