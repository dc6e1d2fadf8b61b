// Recorded metrics as chart samples, so that a chart has data as soon as its page opens.

import { Failure, get, query } from "./api.js";
import { worked } from "./charts.js";
import { follow, node, nodeName } from "./node.js";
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
 * Message rates and delivery latency. A tenant's token may not read those of nodes, and gets the sum of its own queues.
 * @param {{ hostname?: string, from?: string, to?: string }} range
 * @param {AbortSignal} signal
 * @returns {Promise<{ samples: Sample[], isOwnQueues: boolean, bucketMinutes: number }>}
 */
export async function loadTraffic({ hostname, from, to }, signal) {
  if (!isForbidden(seriesFailure())) {
    try {
      /** @type {{ timeSeries: (Traffic & { timestamp: string, lagCount: number })[], bucketMinutes: number }} */
      const data = await get(`api/v1/analytics/worker-metrics${query({ hostname, from, to })}`, { signal });
      const samples = data.timeSeries.toReversed().map((step) => worked(step.timestamp, step, step.lagCount > 0));
      return { ...data, samples, isOwnQueues: false };
    } catch (failure) {
      if (!isForbidden(failure)) throw failure;
    }
  }
  const data = await get(`api/v1/analytics/queue-ops${query({ from, to })}`, { signal });
  return { ...data, samples: sumOfQueues(data.series), isOwnQueues: true };
}

const seriesFailure = () => /** @type {{ series?: Error }} */ (node.failures).series;

/** @param {unknown} failure */
const isForbidden = (failure) => failure instanceof Failure && "status" in failure && failure.status === 403;

/**
 * One sample for each step in which a queue was used. The average latency is weighted by deliveries.
 * @param {(Traffic & { bucket: string })[]} rows
 * @returns {Sample[]}
 */
function sumOfQueues(rows) {
  /** @type {Map<string, Traffic[]>} */
  const steps = new Map();
  for (const row of rows) {
    if (!steps.has(row.bucket)) steps.set(row.bucket, []);
    steps.get(row.bucket)?.push(row);
  }
  const samples = [...steps].map(([bucket, queues]) => {
    const sum = (/** @type {(row: Traffic) => number} */ value) => queues.reduce((total, row) => total + value(row), 0);
    const popPerSecond = sum((row) => row.popPerSecond);
    const total = {
      pushPerSecond: sum((row) => row.pushPerSecond),
      popPerSecond,
      ackPerSecond: sum((row) => row.ackPerSecond),
      avgLagMs: sum((row) => row.avgLagMs * row.popPerSecond) / popPerSecond,
      maxLagMs: Math.max(...queues.map((row) => row.maxLagMs)),
    };
    return worked(bucket, total, popPerSecond > 0);
  });
  return samples.sort((a, b) => a.at - b.at);
}

/**
 * The traffic of the last hour: that of this node, or of a tenant's queues.
 * @param {AbortSignal} life
 * @param {(traffic: { samples: Sample[], isOwnQueues: boolean }) => void} changed
 */
export function watchTraffic(life, changed) {
  const loaded = (/** @type {{ data?: Parameters<typeof changed>[0] }} */ { data }) => data && changed(data);
  whenNamed(life, (hostname) => watch(life, () => loadTraffic({ hostname }, life), loaded));
}

/**
 * Calls `start` once, as soon as the node's name is known, or is known to be hidden from the token.
 * @param {AbortSignal} life
 * @param {(hostname: string | undefined) => void} start
 */
function whenNamed(life, start) {
  let isStarted = false;
  follow(life, () => {
    if (isStarted || (nodeName() === undefined && !isForbidden(seriesFailure()))) return;
    isStarted = true;
    start(nodeName());
  });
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
  whenNamed(life, (hostname) => {
    if (hostname === undefined) return;
    const load = () => get(`api/v1/analytics/system-metrics${query({ hostname })}`, { signal: life });
    watch(life, load, (/** @type {{ data?: Parameters<typeof read>[0] }} */ { data }) => data && read(data));
  });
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
 * In a minute without a sample of the backlog, the node may have been down and not idle, so that stays a gap.
 * @param {Sample[]} samples One per minute, oldest first.
 * @param {number} end
 * @param {Sample[]} backlog
 * @returns {Sample[]}
 */
export function withIdleMinutes(samples, end, backlog) {
  if (samples.length === 0) return samples;
  const known = new Map(samples.map((sample) => [sample.at, sample]));
  const last = Math.max(samples[samples.length - 1].at, end - RECORDED_GAP_MS);
  const sampled = new Set(backlog.map(({ at }) => at));
  const all = [];
  for (let at = samples[0].at; at <= last; at += MINUTE_MS) {
    const rate = sampled.has(at) ? 0 : null;
    all.push(known.get(at) ?? { at, pushed: rate, delivered: rate, acks: rate, mean: null, most: null });
  }
  return all;
}
