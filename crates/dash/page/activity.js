// Whether each consumer group is polling, and when it last did.

import { get } from "./api.js";
import { h } from "./dom.js";
import { UNKNOWN, about, local } from "./format.js";
import { badge, when } from "./parts.js";
import { watch } from "./watch.js";

/**
 * @typedef {object} Poll
 * @property {boolean} polling
 * @property {string | null} lastPolledAt
 * @property {number | null} secondsSincePoll
 *
 * @typedef {{ groups: (Poll & { consumerGroup: string, queue: string })[], observedSeconds: number }} ActivityResponse
 * @typedef {{ polls: Map<string, Poll>, observedSeconds: number }} Activity
 *
 * @typedef {object} Group A row of `consumer-groups`.
 * @property {string} name
 * @property {string} queueName
 * @property {string} state
 * @property {number} [liveMembers] Only a Kafka group has it.
 * @property {string} [lastSeenAt] Only a Kafka group has it.
 */

/** @type {(group: string, queue: string) => string} */
const key = (group, queue) => JSON.stringify([group, queue]);

/**
 * Polls the leader's view of the consumers. After a failure the activity is unknown: stale data could show a stopped
 * group as active.
 * @param {AbortSignal} life
 * @param {(activity: Activity | undefined) => void} changed
 */
export function watchActivity(life, changed) {
  watch(
    life,
    () => get("api/v1/resources/consumer-activity", { signal: life }),
    (/** @type {{ data?: ActivityResponse, failure?: Error }} */ { data, failure }) => {
      if (failure || !data) return changed(undefined);
      const polls = new Map(data.groups.map((poll) => [key(poll.consumerGroup, poll.queue), poll]));
      return changed({ polls, observedSeconds: data.observedSeconds });
    },
  );
}

/**
 * A group's state, which is green only if the group is known to be polling or has live Kafka members.
 * @param {Group} group
 * @param {Activity | undefined} activity
 */
export function groupState({ name, queueName, state, liveMembers }, activity) {
  const isLagging = state === "Lagging";
  const poll = activity?.polls.get(key(name, queueName));
  if (activity && !poll?.polling && !liveMembers) {
    return badge(liveMembers === 0 ? "no members" : "not polling", isLagging ? "bad" : "fair");
  }
  if (isLagging) return badge("lagging", "bad");
  return activity || liveMembers ? badge("active", "good") : badge("unknown");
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
