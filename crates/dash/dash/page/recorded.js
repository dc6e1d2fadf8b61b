// Recorded metrics as chart samples, so that a chart has data as soon as its page opens.

import { get, query } from "./api.js";
import { worked } from "./charts.js";
import { follow, nodeName } from "./node.js";
import { watch } from "./watch.js";

/**
 * @typedef {{ at: number } & Record<string, number | null>} Sample
 * @typedef {Record<"pushPerSecond" | "popPerSecond" | "ackPerSecond" | "avgLagMs" | "maxLagMs", number>} Traffic
 * @typedef {{ memory: { rss_bytes: { avg: number } }, raft: { log_bytes: { avg: number } } }} Usage
 */

const MINUTE_MS = 60_000;
/** A minute can take this long to be recorded, so samples this far apart are still joined by a line. */
export const RECORDED_GAP_MS = 150_000;

/**
 * Polls a history route for this node's last hour. After a failure the previous samples stay.
 * @template T
 * @param {AbortSignal} life
 * @param {string} route
 * @param {(data: T) => void} changed
 */
function watchOwn(life, route, changed) {
  let isStarted = false;
  follow(life, () => {
    const hostname = nodeName();
    if (isStarted || hostname === undefined) return;
    isStarted = true;
    watch(
      life,
      () => get(`api/v1/analytics/${route}${query({ hostname })}`, { signal: life }),
      (/** @type {{ data?: T }} */ { data }) => data && changed(data),
    );
  });
}

/**
 * This node's message rates and delivery latency.
 * @param {AbortSignal} life
 * @param {(samples: Sample[]) => void} changed
 */
export function watchTraffic(life, changed) {
  /** @param {{ timeSeries: (Traffic & { timestamp: string, lagCount: number })[] }} data */
  const read = ({ timeSeries }) =>
    changed(timeSeries.toReversed().map((step) => worked(step.timestamp, step, step.lagCount > 0)));
  watchOwn(life, "worker-metrics", read);
}

/**
 * This node's memory and log size.
 * @param {AbortSignal} life
 * @param {(samples: Sample[]) => void} changed
 */
export function watchUsage(life, changed) {
  /** @param {{ replicas: { timeSeries: { timestamp: string, metrics: Usage }[] }[] }} data */
  const read = ({ replicas }) =>
    changed(
      (replicas[0]?.timeSeries ?? []).map(({ timestamp, metrics }) => ({
        at: Date.parse(timestamp),
        memory: metrics.memory.rss_bytes.avg,
        log: metrics.raft.log_bytes.avg,
      })),
    );
  watchOwn(life, "system-metrics", read);
}

/**
 * The backlog of one queue, or of all.
 * @param {AbortSignal} life
 * @param {string | undefined} queue
 * @param {(samples: Sample[]) => void} changed
 */
export function watchBacklog(life, queue, changed) {
  watch(
    life,
    () => get(`api/v1/analytics/backlog${query({ queue })}`, { signal: life }),
    (/** @type {{ data?: { series: { bucket: string, backlog: number }[] } }} */ { data }) =>
      data && changed(data.series.map(({ bucket, backlog }) => ({ at: Date.parse(bucket), waiting: backlog, leased: null }))),
  );
}

/**
 * Recorded samples up to the first live sample that has a value for `key`, then the live ones.
 * @param {Sample[]} recorded
 * @param {Sample[]} live
 * @param {string} key
 */
export function joined(recorded, live, key) {
  const first = live.findIndex((sample) => sample[key] !== null);
  if (first < 0) return recorded;
  return [...recorded.filter(({ at }) => at < live[first].at), ...live.slice(first)];
}

/**
 * A queue has no record of an idle minute. Adds those minutes as zeros, from the first sample to `end`.
 * @param {Sample[]} samples One per minute, oldest first.
 * @param {number} end
 * @returns {Sample[]}
 */
export function withIdleMinutes(samples, end) {
  if (samples.length === 0) return samples;
  const known = new Map(samples.map((sample) => [sample.at, sample]));
  const last = Math.max(samples[samples.length - 1].at, end - RECORDED_GAP_MS);
  const all = [];
  for (let at = samples[0].at; at <= last; at += MINUTE_MS) {
    all.push(known.get(at) ?? { at, pushed: 0, delivered: 0, acks: 0, mean: null, most: null });
  }
  return all;
}
