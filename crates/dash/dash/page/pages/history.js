// What the nodes did and were like before somebody looked, as they remember it.

import { get, query } from "../api.js";
import { chart } from "../chart.js";
import { delay, disk, flow } from "../charts.js";
import { h, show } from "../dom.js";
import { bytes } from "../format.js";
import { TIMES, gaps, lastMinutes } from "../history.js";
import { head, missing, section, to } from "../parts.js";
import { loadTraffic } from "../recorded.js";
import { watch } from "../watch.js";

export const title = () => "History";

const share = (value) => (value === null || value === undefined ? "–" : `${Math.round(value)} %`);

export function open(root, [chosen = "hour"], life) {
  const [, minutes] = TIMES[chosen] ?? TIMES.hour;
  const scope = h("span", null, "all nodes");
  const work = flow({ note: scope, minutes });
  const waits = delay({ minutes });
  const trouble = h("div");
  const nodes = h("div");
  root.append(
    head("History", "Metrics that each node records every minute. Gaps show when a node was down."),
    h(
      "p",
      { class: "actions" },
      "Time range:",
      Object.entries(TIMES).map(([name, [text]]) =>
        h("a", { href: to("history", name), "aria-current": name === chosen ? "true" : null }, text),
      ),
    ),
    trouble,
    h("section", { class: "charts" }, h("h2", { class: "unseen" }, "Charts"), work.element, waits.element),
    nodes,
  );

  const gap = (data) => data.bucketMinutes * 90_000;
  watch(life, (signal) => loadTraffic(lastMinutes(minutes), signal), ({ data, failure }) => {
    show(trouble, failure ? missing(failure) : gaps(data));
    if (!data) return;
    show(scope, data.isOwnQueues ? "your queues" : "all nodes");
    work.draw(data.samples, gap(data));
    waits.draw(data.samples, gap(data));
  });

  const known = new Map();
  const loadNodes = (signal) => get(`api/v1/analytics/system-metrics${query(lastMinutes(minutes))}`, { signal });
  watch(life, loadNodes, ({ data }) => {
    // A node that is down is not in the response.
    for (const node of known.values()) node.draw();
    for (const { hostname, timeSeries } of data?.replicas ?? []) {
      if (!known.has(hostname)) {
        known.set(hostname, charts(minutes));
        nodes.append(section(hostname, known.get(hostname).element));
      }
      const samples = timeSeries.map(({ timestamp, cpuPct, metrics }) => ({
        at: Date.parse(timestamp),
        cpu: cpuPct,
        memory: metrics.memory.rss_bytes.avg,
        log: metrics.raft.log_bytes.avg,
      }));
      known.get(hostname).draw(samples, gap(data));
    }
  });
}

/** What one node used. */
function charts(minutes) {
  const all = [
    chart({ title: "CPU", format: share, minutes, lines: [{ key: "cpu", name: "usage (100 % = one core)" }] }),
    chart({
      title: "Memory",
      format: bytes,
      unit: "bytes",
      minutes,
      lines: [{ key: "memory", name: "resident" }],
    }),
    disk({ minutes }),
  ];
  return {
    element: h(
      "div",
      { class: "charts" },
      all.map((one) => one.element),
    ),
    draw: (...samples) => all.forEach((one) => one.draw(...samples)),
  };
}
