// The node that served this page: how it is, and what the page has seen of it since it was opened.

import { get } from "./api.js";
import { series } from "./series.js";
import { refreshAll, watch } from "./watch.js";

/** Samples that are kept: an hour of them. */
const SAMPLES_MAX = 720;
/** A rate over a shorter time, as between a response and an extra refresh, is mostly noise. */
const RATE_MS_MIN = 2500;

/**
 * What is known now: `health`, `overview`, `series` and `members` are answers, or failures of their own in `failures`. A node
 * without a cluster `isAlone`, which is undefined until it is known. What is not known in a sample is null:
 * - `backlog`: `{ at, waiting, wait }`, messages, and seconds of the oldest;
 * - `work`: `{ at, pushed, delivered, acks, log, memory }`, messages a second, and bytes.
 */
export const node = { isAlone: undefined, failures: {}, backlog: [], work: [] };

const news = new EventTarget();
let counters;
/** Ends the requests that were made with the previous token. */
let session;

/**
 * Forgets all that was loaded, which belongs to the previous token, and starts loading. Each request is separate: without a
 * leader, those about queues wait long, and the node's health must be seen at once.
 */
export function start() {
  session?.abort();
  session = new AbortController();
  const { signal } = session;
  counters = undefined;
  Object.assign(node, { health: undefined, overview: undefined, series: undefined, members: undefined });
  Object.assign(node, { isAlone: undefined, failures: {}, backlog: [], work: [] });
  news.dispatchEvent(new Event("news"));
  const ask = (name, load, taken = () => {}) => {
    const loaded = ({ data, failure }) => {
      node[name] = failure ? undefined : data;
      node.failures[name] = failure;
      taken();
      news.dispatchEvent(new Event("news"));
    };
    return watch(signal, load, loaded, { isProbe: name === "health" });
  };
  let wasDown = false;
  ask(
    "health",
    () => get("health", { signal, accept: [503], isProbe: true }),
    () => {
      const isDown = node.health?.status !== "healthy";
      const hasRecovered = wasDown && !isDown;
      wasDown = isDown;
      // All that was loaded during the outage describes the outage.
      if (hasRecovered) refreshAll();
      const raft = node.health?.raft;
      const isMember = raft && "quorumAckMs" in raft;
      // While it loads it has no term, and does not say.
      if (node.isAlone !== undefined || !(isMember || raft?.term > 0)) return;
      node.isAlone = !isMember;
      if (isMember) ask("members", () => get("api/v1/raft/liveness?askLeader=true", { signal }));
    },
  );
  ask("overview", () => get("api/v1/resources/overview", { signal }), sampleBacklog);
  ask("series", async () => series(await get("metrics/prometheus", { signal })), sampleWork);
}

/** The node's name, once its metrics have loaded. */
export function nodeName() {
  const name = /server="((?:[^"\\]|\\.)*)"/.exec(node.series?.labels("queen_build_info") ?? "")?.[1];
  return name?.replace(/\\(.)/g, (_, escaped) => (escaped === "n" ? "\n" : escaped));
}

/** Draws now, and whenever there is news. */
export function follow(signal, draw) {
  news.addEventListener("news", draw, { signal });
  draw();
}

function keep(samples, sample) {
  samples.push(sample);
  if (samples.length > SAMPLES_MAX) samples.shift();
}

function sampleBacklog() {
  const { messages, lag } = node.overview ?? {};
  keep(node.backlog, { at: Date.now(), waiting: messages ? messages.pending + messages.processing : null, wait: lag?.time.max ?? null });
}

function sampleWork() {
  const value = (...names) => node.series?.(...names) ?? null;
  const now = node.series && {
    at: Date.now(),
    pushed: value("queen_process_push_messages_total"),
    delivered: value("queen_process_pop_messages_total"),
    acks: value("queen_process_ack_messages_total"),
  };
  if (now && counters && Math.abs(now.at - counters.at) < RATE_MS_MIN) return;
  keep(node.work, {
    ...rates(counters, now),
    at: Date.now(),
    log: value("queen_raft_log_storage", 'kind="bytes"'),
    memory: value("queen_process_resident_memory_bytes"),
  });
  counters = now;
}

/** What was counted between two looks, a second. A counter that fell is another process's. */
function rates(before, now) {
  const of = (name) => {
    const grown = before && now ? now[name] - before[name] : -1;
    return grown >= 0 ? (grown * 1000) / (now.at - before.at) : null;
  };
  return { pushed: of("pushed"), delivered: of("delivered"), acks: of("acks") };
}
