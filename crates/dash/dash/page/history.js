// Times to look back over, and what a history lacks.

import { h } from "./dom.js";
import { count, local } from "./format.js";

const HOUR = 60;

/** By what the address calls them: what people do, and minutes. */
export const TIMES = {
  hour: ["1 hour", HOUR],
  "six-hours": ["6 hours", 6 * HOUR],
  day: ["24 hours", 24 * HOUR],
  week: ["7 days", 7 * 24 * HOUR],
};

/**
 * The `from` and `to` of the last minutes. Without `to`, the range would be a little longer when the request arrives, and the
 * node would choose its next longer step, which hides short gaps. The last hour is the node's default.
 */
export function lastMinutes(minutes) {
  if (minutes === HOUR) return {};
  const now = Date.now();
  return { from: new Date(now - minutes * 60_000).toISOString(), to: new Date(now).toISOString() };
}

/** A note for a response that lacks nodes, steps or queues. */
export function gaps({ nodesMissing = [], truncated, partialFrom = [], bucketMinutes } = {}) {
  const step = bucketMinutes > 1 ? "interval" : "minute";
  const earlier = partialFrom.length > 1 ? ` (and ${count(partialFrom.length - 1)} earlier)` : "";
  const reasons = [
    nodesMissing.length > 0 && `no response from node ${nodesMissing.join(", ")}`,
    partialFrom.length > 0 && `the ${step} from ${local(partialFrom.at(-1), { seconds: true })}${earlier} lacks data, because a node was down or has crashed`,
    truncated && "the oldest data points or the least busy queues are omitted",
  ].filter(Boolean);
  return reasons.length > 0 && h("p", { class: "note" }, `This history is incomplete: ${reasons.join("; ")}.`);
}
