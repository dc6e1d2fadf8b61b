// The first page: the broker's findings, and how work flows.

import { get } from "../api.js";
import { chart } from "../chart.js";
import { delay, flow } from "../charts.js";
import { comb } from "../comb.js";
import { h, show } from "../dom.js";
import { findingList, headline } from "../findings.js";
import { count, of, short, span } from "../format.js";
import { follow, node } from "../node.js";
import { figure, figures, part, section, to } from "../parts.js";
import { RECORDED_GAP_MS, joined, watchBacklog, watchTraffic, withIdleMinutes } from "../recorded.js";
import { watch } from "../watch.js";
import { finder } from "./job.js";

export const title = () => "Overview";

export function open(root, _, life) {
  const sentence = h("h1", { tabindex: "-1" });
  const reason = h("p", { class: "about" });
  const list = h("div", { class: "findings" });
  const numbers = h("div");
  const scopes = [h("span"), h("span")];
  const work = flow({ note: scopes[0] });
  const waits = delay({ note: scopes[1] });
  const waiting = chart({
    title: "Backlog",
    note: "pending and in flight",
    format: short,
    lines: [{ key: "waiting", name: "messages" }],
  });
  const cells = comb((row) => {
    location.hash = to("queues", row.queue);
  });
  const cellsPart = h("div");
  root.append(
    h("div", { class: "verdict-line" }, sentence, reason),
    list,
    finder(),
    numbers,
    h("section", { class: "charts" }, h("h2", { class: "unseen" }, "Charts"), work.element, waits.element, waiting.element),
    section("Backlog by partition", cellsPart, cells.element),
  );

  let findings = {};
  let traffic = { samples: [], isOwnQueues: false };
  let backlog = [];
  const draw = () => {
    show(sentence, headline(findings, node));
    show(reason, summary(node));
    show(list, findingList(findings));
    show(numbers, totals(node.overview));
    const { samples, isOwnQueues } = traffic;
    for (const scope of scopes) show(scope, isOwnQueues ? "your queues" : "this node");
    // The node's counters include other tenants. A queue has no record of an idle minute.
    const rates = isOwnQueues ? withIdleMinutes(samples, Date.now(), backlog) : joined(samples, node.work, "pushed");
    work.draw(rates, RECORDED_GAP_MS);
    waits.draw(samples, RECORDED_GAP_MS);
    waiting.draw(joined(backlog, node.backlog, "waiting"), RECORDED_GAP_MS);
  };
  follow(life, draw);
  watchBacklog(life, undefined, (samples) => {
    backlog = samples;
    draw();
  });
  watchTraffic(life, (loaded) => {
    traffic = loaded;
    draw();
  });
  watch(
    life,
    (signal) => get("api/v1/resources/findings", { signal }),
    (state) => {
      findings = state;
      draw();
    },
  );
  watch(
    life,
    (signal) => get("api/v1/resources/partitions", { signal }),
    (state) => {
      part(
        cellsPart,
        state,
        (data) =>
          data.partitions.length === 0 &&
          h("p", { class: "empty" }, "No partitions yet. Push a message to create one."),
      );
      cells.element.hidden = !state.data?.partitions.length || Boolean(state.failure);
      if (!cells.element.hidden) cells.draw(state.data);
    },
  );
}

/** The sentence below the headline. */
function summary({ health, overview, failures }) {
  if (!health && failures.health) return "The node may be starting or stopped. Retrying automatically.";
  if (health && health.status !== "healthy") return health.reason ?? "";
  if (!overview) return failures.overview && `Cannot load queue statistics: ${failures.overview.message}`;
  const { partitions, queues, messages, lag } = overview;
  const pending =
    messages.pending === 0 ? "No pending messages" : `${of(messages.pending, "message")} pending, the oldest for ${span(lag.time.max)}`;
  return `${of(partitions, "partition")} in ${of(queues, "queue")}. ${pending}.`;
}

function totals(overview) {
  const { messages } = overview ?? {};
  return figures(
    figure("Pending", count(messages?.pending)),
    figure("Oldest pending", span(overview?.lag.time.max)),
    figure("In flight", count(messages?.processing)),
    figure("Finished", count(messages?.completed)),
    figure("Dead letters", count(messages?.deadLetter)),
    overview?.statsAge > 0 && figure("Updated", `${span(overview.statsAge)} ago`),
  );
}
