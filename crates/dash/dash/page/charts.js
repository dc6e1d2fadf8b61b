// Charts that more than one page shows, and what they draw.

import { chart } from "./chart.js";
import { bytes, rate, span } from "./format.js";

/** What goes through; `more` are the rest of a chart's options. */
export const flow = (more) =>
  chart({
    title: "Messages per second",
    format: rate,
    lines: [
      { key: "pushed", name: "pushed" },
      { key: "delivered", name: "delivered" },
      { key: "acks", name: "acks" },
    ],
    ...more,
  });

/** How long messages waited until somebody took them. */
export const delay = (more) =>
  chart({
    title: "Delivery latency",
    format: span,
    unit: "seconds",
    lines: [
      { key: "mean", name: "average" },
      { key: "most", name: "maximum" },
    ],
    ...more,
  });

/** What the logs take. */
export const disk = (more) =>
  chart({
    title: "Queue log size",
    format: bytes,
    unit: "bytes",
    lines: [{ key: "log", name: "on disk" }],
    ...more,
  });

/** Samples of `flow` and `delay` from a step that the nodes remember. */
export const worked = (at, { pushPerSecond, popPerSecond, ackPerSecond, avgLagMs, maxLagMs }, isKnown) => ({
  at: Date.parse(at),
  pushed: pushPerSecond,
  delivered: popPerSecond,
  acks: ackPerSecond,
  mean: isKnown ? avgLagMs / 1000 : null,
  most: isKnown ? maxLagMs / 1000 : null,
});
