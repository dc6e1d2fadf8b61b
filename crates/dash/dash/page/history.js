// Times to look back over, and what a history lacks.

import { h } from "./dom.js";

const HOUR = 60;

/** By what the address calls them: what people do, and minutes. */
export const TIMES = {
  hour: ["1 hour", HOUR],
  "six-hours": ["6 hours", 6 * HOUR],
  day: ["24 hours", 24 * HOUR],
  week: ["7 days", 7 * 24 * HOUR],
};

/** A note for a response that lacks nodes, steps or queues. */
export function gaps({ nodesMissing = [], truncated } = {}) {
  const reasons = [
    nodesMissing.length > 0 && `no response from node ${nodesMissing.join(", ")}`,
    truncated && "the oldest data points or the least busy queues are omitted",
  ].filter(Boolean);
  return reasons.length > 0 && h("p", { class: "note" }, `This history is incomplete: ${reasons.join("; ")}.`);
}
