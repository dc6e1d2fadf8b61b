// What a person should know first: does it serve, does work get done, what needs somebody.

import { scopeName, scopePage } from "./control.js";
import { count, group, of, span } from "./format.js";
import { keyOf } from "./key.js";
import { to } from "./parts.js";
import { linkFindings } from "./standby.js";

/** What weighs as much is no matter of consumers any more. */
export const WRONG = 900;
/** A group that is further behind needs attention. */
const BEHIND_S = 300;

/**
 * What needs attention, the worst first: `{ weight, text, about, page }`. What is not known may be left out. `queues` are rows of
 * `resources/queues`, `groups` those of `consumer-groups`, `members` is the answer of `raft/liveness`.
 */
export function findings({ health, series, queues = [], groups, members, stuck, held, paused, keys = [] }) {
  const needy = keys.filter((row) => row.needsAttention);
  return [
    ...ofNode(health, series),
    ...ofCluster(members),
    ...linkFindings(health?.raft?.link),
    ...needy.map(ofKey),
    ...ofHeld(held, needy),
    ...ofStuck(stuck),
    ...ofPauses(paused),
    ...ofGroups(groups ?? []),
    ...ofQueues(queues, groups),
  ].sort((a, b) => b.weight - a.weight);
}

function ofNode(health, series) {
  const found = [];
  const add = (weight, text, about) => found.push({ weight, text, about, page: to("system") });
  const failure = applyFailure(health?.raft);
  if (failure) add(990, "A log entry cannot be applied", failure.error);
  if (series?.("queen_raft_storage_full") === 1)
    add(
      980,
      "Disk full: pushes are rejected",
      "Pops and acks still work. Add disk space or shorten retention.",
    );
  const damaged = series?.("queen_raft_checksum_failures_total");
  if (damaged > 0) add(970, "Data corruption detected", `${of(damaged, "checksum failure")}. Check the disk.`);
  if (series?.("queen_shared_logs_advised") === 1)
    add(
      100,
      "Many queues slow down writes",
      "Each write round syncs the logs of many queues. One shared log is faster: see queen relayout --help.",
    );
  return found;
}

/** How a cluster stands: whether it can commit, and what it can still lose. */
export function quorum(members) {
  if (!members) return undefined;
  const voters = members.members.filter((member) => member.role === "voter");
  // Only the leader observes the other nodes. A follower passes on the leader's view when it can get it.
  const isKnown = members.viewLeaderId !== null;
  const live = voters.filter((member) => member.state !== "unreachable");
  const needed = Math.floor(voters.length / 2) + 1;
  return { voters: voters.length, needed, live: isKnown ? live.length : null, hasLeader: members.leaderId !== null };
}

function ofCluster(members) {
  const state = quorum(members);
  if (!state) return [];
  const page = to("system");
  if (!state.hasLeader) {
    return [
      {
        weight: 995,
        text: "The cluster has no leader",
        about: "Writes are unavailable until a majority of the nodes is running. Restore the unreachable nodes.",
        page,
      },
    ];
  }
  if (state.live === null || state.live === state.voters) return [];
  const away = count(state.voters - state.live);
  const about = state.live <= state.needed ? "One more failure will stop all writes." : "The cluster still has a quorum.";
  return [
    {
      weight: WRONG,
      text: `${away} of ${state.voters} nodes ${state.voters - state.live === 1 ? "is" : "are"} unreachable`,
      about,
      page,
    },
  ];
}

/** Stuck, held and paused partitions that are named, of each kind. */
const STUCK_MAX = 5;

function ofStuck({ partitions = [], total = 0 } = {}) {
  const others = total > STUCK_MAX ? ` ${count(total)} partitions are stuck in total.` : "";
  return partitions.slice(0, STUCK_MAX).map((row) => ({
    weight: 600,
    text: `Partition ${row.partition} of ${row.queue} is stuck for ${group(row.consumerGroup)}`,
    about:
      `${of(row.expiredLeases, "lease")} expired at offset ${row.offset} without an ack. ` +
      `Check the consumer, or set a delivery limit (maxDeliveries).${others}`,
    page: to("partitions", row.queue, row.partition),
  }));
}

/** Characters of an error that the overview shows. */
const ERROR_MAX = 200;

const brief = (error) => [...error].slice(0, ERROR_MAX).join("");

/** @param {import("./pages/queue-keys.js").Row} row */
function ofKey(row) {
  const { queue, key, backlog, heldPartitions, maxBacklog, lastError, lastRefusedAt, reason } = row;
  const isFull = maxBacklog !== null && backlog >= maxBacklog;
  const isFailing = ["backoff", "redelivered", "waiting_for_room"].includes(reason ?? "");
  const fillsQueue = row.queueFilledBy === key;
  const states = [
    fillsQueue && "fills the queue's cap",
    heldPartitions > 0 && `has ${of(heldPartitions, "held partition")}`,
    reason === "key_delayed" && "is delayed by a consumer",
    (isFull || (lastRefusedAt && !isFailing)) && (lastRefusedAt ? "had pushes refused" : "is at its cap"),
  ];
  const cause = lastError?.error ? brief(lastError.error) : (row.explanation ?? "");
  return {
    weight: heldPartitions > 0 || fillsQueue ? 710 : 650,
    text: `Key ${key} of ${queue} ${states.filter(Boolean).join(" and ") || "is failing"}`,
    about: `${of(backlog, "message")} waiting${isFull ? `, and the cap is ${count(maxBacklog)}` : ""}. ${cause}`,
    page: to("key", queue, key),
  };
}

/** A partition whose key is among `keys` is left to the key's finding. */
function ofHeld({ partitions = [], total = 0 } = {}, keys = []) {
  const others = total > STUCK_MAX ? ` (${count(total)} partitions are held in total)` : "";
  const isNamed = ({ queue, partition }) => keys.some((row) => row.queue === queue && keyOf(partition, row.separator) === row.key);
  return partitions.slice(0, STUCK_MAX).filter((row) => !isNamed(row)).map(({ queue, partition, consumerGroup, lastError }) => ({
    weight: 700,
    text: `Partition ${partition} of ${queue} is held for ${group(consumerGroup)}`,
    about: `${brief(lastError.error) || "No error message"}${others}`,
    page: to("partitions", queue, partition),
  }));
}

const ofPauses = ({ pauses = [] } = {}) =>
  pauses.slice(0, STUCK_MAX).map((row) => ({
    weight: 550,
    text: `Paused: ${scopeName(row)}`,
    about: "Consumers receive nothing from it until it is resumed.",
    page: scopePage(row),
  }));

const ofGroups = (groups) =>
  groups
    .filter((row) => row.maxTimeLag > BEHIND_S)
    .map((row) => ({
      weight: 500 + Math.log1p(row.maxTimeLag),
      text: `${group(row.name)} is ${span(row.maxTimeLag)} behind on ${row.queueName}`,
      about: `Lag: ${of(row.totalLag, "message")} in ${of(row.partitionsWithLag, "partition")}.`,
      page: to("consumers", row.name),
    }));

function ofQueues(queues, groups) {
  // Who reads what is not known yet, or not for these eyes: then nobody is missing.
  const read = groups && new Set(groups.map((row) => row.queueName));
  const unread = queues
    .filter((row) => row.messages.pending > 0 && read?.has(row.name) === false)
    .map((row) => ({
      weight: 300 + Math.log1p(row.messages.pending),
      text: `${row.name} has no consumer group`,
      about: `${of(row.messages.pending, "message")} pending.`,
      page: to("queues", row.name),
    }));
  const dead = queues
    .filter((row) => row.messages.deadLetter > 0)
    .map((row) => ({
      weight: 400 + Math.log1p(row.messages.deadLetter),
      text: `${of(row.messages.deadLetter, "dead letter")} in ${row.name}`,
      about: "Review the errors, then replay or delete the messages.",
      page: to("dead-letters", row.name),
    }));
  return [...unread, ...dead];
}

/** One sentence for all of it, and one that gives the reasons. `isKnown` says whether all was asked that `found` is made of. */
export function verdict({ health, overview, failures, found, isKnown }) {
  if (!health && failures.health)
    return ["Node unreachable", "The node may be starting or stopped. Retrying automatically."];
  if (health && health.status !== "healthy") return ["Node unavailable", health.reason ?? ""];
  const held = overview
    ? `${of(overview.partitions, "partition")} in ${of(overview.queues, "queue")}. ${wait(overview)}.`
    : failures.overview && `Cannot load queue statistics: ${failures.overview.message}`;
  if (found[0]?.weight >= WRONG) return ["Critical issue detected", held];
  if (!health || !isKnown || !held) return ["Loading…", ""];
  if (!overview) return ["Node available", held];
  if (found.length > 0)
    return [`${count(found.length)} ${found.length === 1 ? "issue needs" : "issues need"} attention`, held];
  return ["No issues detected", held];
}

const wait = ({ messages, lag }) =>
  messages.pending === 0
    ? "No pending messages"
    : `${of(messages.pending, "message")} pending, the oldest for ${span(lag.time.max)}`;

/**
 * The entry that stopped the node, or one of its Raft groups.
 * @param {any} raft The `raft` field of `/health`.
 */
export function applyFailure(raft) {
  if (!Array.isArray(raft?.apply)) return raft?.apply?.failure;
  const stopped = raft.apply.find((/** @type {any} */ part) => part.apply.failure);
  return stopped && { ...stopped.apply.failure, error: `Raft group ${stopped.group}: ${stopped.apply.failure.error}` };
}
