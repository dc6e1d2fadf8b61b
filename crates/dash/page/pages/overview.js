// The first page: a verdict, what needs somebody, and how work flows.

import { get } from "../api.js";
import { chart } from "../chart.js";
import { delay, flow } from "../charts.js";
import { comb } from "../comb.js";
import { h, show } from "../dom.js";
import { count, short, span } from "../format.js";
import { follow, node } from "../node.js";
import { figure, figures, part, section, to } from "../parts.js";
import { RECORDED_GAP_MS, joined, watchBacklog, watchTraffic } from "../recorded.js";
import { WRONG, findings, verdict } from "../verdict.js";
import { watch } from "../watch.js";
import { finder } from "./job.js";

export const title = () => "Overview";

/** Findings that are shown before somebody asks for the rest. */
const FIRST = 6;
const REST_MAX = 100;

export function open(root, _, life) {
  const sentence = h("h1", { tabindex: "-1" });
  const reason = h("p", { class: "about" });
  const list = h("div");
  const numbers = h("div");
  const work = flow({ note: "this node" });
  const waits = delay({ note: "this node" });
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
    h("section", { class: "charts" }, work.element, waits.element, waiting.element),
    section("Backlog by partition", cellsPart, cells.element),
  );

  const known = {};
  let recorded = [];
  let backlog = [];
  const draw = () => {
    const found = findings({ ...node, ...known });
    const [said, why] = verdict({ ...node, found, isKnown: "queues" in known && "groups" in known });
    show(sentence, said);
    show(reason, why);
    show(list, found.length > 0 && attention(found));
    show(numbers, totals(node.overview));
    work.draw(joined(recorded, node.work, "pushed"), RECORDED_GAP_MS);
    waits.draw(recorded, RECORDED_GAP_MS);
    waiting.draw(joined(backlog, node.backlog, "waiting"), RECORDED_GAP_MS);
  };
  const keep =
    (name, read = (data) => data) =>
    ({ data, failure }) => {
      known[name] = failure || data === undefined ? undefined : read(data);
      draw();
    };
  follow(life, draw);
  watchBacklog(life, undefined, (samples) => {
    backlog = samples;
    draw();
  });
  watchTraffic(life, (samples) => {
    recorded = samples;
    draw();
  });
  watch(
    life,
    (signal) => get("api/v1/resources/queues", { signal }),
    keep("queues", (data) => data.queues),
  );
  watch(life, (signal) => get("api/v1/resources/stuck-partitions", { signal }), keep("stuck"));
  watch(life, (signal) => get("api/v1/resources/held-partitions?limit=5", { signal }), keep("held"));
  watch(life, (signal) => get("api/v1/resources/keys?limit=5", { signal }), keep("keys", (data) => data.keys));
  watch(life, (signal) => get("api/v1/resources/pauses?limit=5", { signal }), keep("paused"));
  watch(life, (signal) => get("api/v1/consumer-groups", { signal }), keep("groups"));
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

function attention(found) {
  const item = ({ weight, text, about, page }) =>
    h(
      "li",
      { "data-key": text, class: weight >= WRONG ? "wrong" : null },
      h("a", { href: page }, text),
      about && h("span", null, about),
    );
  const rest = found.slice(FIRST);
  return [
    h("ul", { class: "attention" }, found.slice(0, FIRST).map(item)),
    rest.length > 0 &&
      h(
        "details",
        { class: "rest" },
        h("summary", null, `${count(rest.length)} more`),
        h("ul", { class: "attention" }, rest.slice(0, REST_MAX).map(item)),
        rest.length > REST_MAX && h("p", { class: "note" }, `Showing the first ${count(REST_MAX)} of ${count(rest.length)}.`),
      ),
  ];
}

function totals(overview) {
  const { messages } = overview ?? {};
  return figures(
    figure("Pending", count(messages?.pending)),
    figure("Oldest pending", span(overview?.lag.time.max)),
    figure("In flight", count(messages?.processing)),
    figure("Completed", count(messages?.completed)),
    figure("Dead letters", count(messages?.deadLetter)),
    overview?.statsAge > 0 && figure("Updated", `${span(overview.statsAge)} ago`),
  );
}
