// Lines over time, drawn as SVG. The values under the pointer stand in the legend, which also says the last ones.

import { h, s, show } from "./dom.js";
import { span } from "./format.js";

/** Samples further apart have nothing between them: nobody looked. */
const GAP_MS = 60 * 1000;
const [WIDTH, HEIGHT] = [1000, 100];

/**
 * A chart of samples. `lines` are `{ key, name }`, `format` writes their values, `unit` is `number`, `bytes` or `seconds`.
 * The width stands for `minutes` at least, so that the first lines do not race.
 * Answers its element and the function that draws samples; those further apart than its second argument have nothing between
 * them.
 */
export function chart({ title, note, lines, format, unit = "number", minutes = 5 }) {
  const legend = h("ul", { class: "legend" });
  const plot = s("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img" });
  const top = h("span", { class: "top" });
  const since = h("span", { class: "since" });
  const frame = h(
    "div",
    { class: "plot" },
    plot,
    top,
    h("span", { class: "zero" }, "0"),
    since,
    h("span", { class: "now" }, "now"),
  );
  const element = h(
    "figure",
    { class: "chart" },
    h("figcaption", null, h("h3", null, title), note && h("p", null, note), legend),
    frame,
  );
  let drawn = { samples: [], from: 0, to: 1, gap: GAP_MS };
  let pointed = null;

  plot.onpointermove = (event) => {
    const box = plot.getBoundingClientRect();
    const at = drawn.from + ((event.clientX - box.left) / box.width) * (drawn.to - drawn.from);
    pointed = nearest(drawn.samples, at)?.at ?? null;
    paint();
  };
  plot.onpointerleave = () => {
    pointed = null;
    paint();
  };

  function paint() {
    const { samples, from, to, gap } = drawn;
    const shown = samples.find((sample) => sample.at === pointed) ?? current();
    const most = TOPS[unit](Math.max(0, ...samples.flatMap((sample) => lines.map(({ key }) => sample[key] ?? 0))));
    const x = (at) => ((at - from) / (to - from)) * WIDTH;
    const y = (value) => HEIGHT - (value / most) * HEIGHT;
    const paths = lines.map(({ key }, index) => {
      const known = runs(samples, key, gap);
      const line = path(known, key, x, y);
      return [
        lines.length === 1 && s("path", { class: "area", d: area(known, key, x, y) }),
        s("path", { class: `line line-${index}`, d: line }),
      ];
    });
    const mark = pointed !== null && s("path", { class: "mark", d: `M${x(pointed).toFixed(1)} 0V${HEIGHT}` });
    show(plot, s("path", { class: "half", d: `M0 ${HEIGHT / 2}H${WIDTH}` }), paths, mark);
    plot.setAttribute("aria-label", said(samples));
    show(top, format(most));
    show(since, `${span(Math.round((to - from) / 1000))} ago`);
    const when = pointed !== null && h("li", { class: "when" }, `${span(Math.round((to - pointed) / 1000))} ago`);
    show(
      legend,
      lines.map(({ key, name }, index) =>
        h("li", null, h("i", { class: `swatch line-${index}` }), name, " ", h("b", null, format(shown?.[key]))),
      ),
      when,
    );
  }

  const said = (samples) => {
    const parts = lines.map(({ key, name }) => {
      const known = samples.map((sample) => sample[key]).filter((value) => value !== null && value !== undefined);
      return `${name}: ${format(current()?.[key])} now, ${format(known.length > 0 ? Math.max(...known) : null)} peak`;
    });
    return `${title}. ${parts.join("; ")}.`;
  };

  /** The last sample, unless it is old. A sample has the time at which its step began, and is recorded when that has ended. */
  function current() {
    const last = drawn.samples.at(-1);
    return last && drawn.to - last.at <= 2 * drawn.gap ? last : undefined;
  }

  /** Without samples, it moves those that it has along the axis. */
  function draw(samples = drawn.samples, gap = drawn.gap) {
    // The node's clock can be ahead of the browser's.
    const to = Math.max(Date.now(), samples.at(-1)?.at ?? 0);
    drawn = { samples, from: Math.min(samples[0]?.at ?? to, to - minutes * 60_000), to, gap };
    paint();
  }

  draw([]);
  return { element, draw };
}

/** A line without scale, for a cell of a table: how something went. `said` names it. */
export function spark(values, said) {
  const most = Math.max(1, ...values.map((value) => value ?? 0));
  const step = WIDTH / Math.max(1, values.length - 1);
  const line = values.map((value, at) => corner(at * step, HEIGHT - ((value ?? 0) / most) * HEIGHT)).join("L");
  return s(
    "svg",
    { class: "spark", viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img", "aria-label": said },
    values.length > 1 && [
      s("path", { class: "area", d: `M0 ${HEIGHT}L${line}L${WIDTH} ${HEIGHT}Z` }),
      s("path", { class: "line line-0", d: `M${line}` }),
    ],
  );
}

function nearest(samples, at) {
  let best;
  for (const sample of samples) {
    if (!best || Math.abs(sample.at - at) < Math.abs(best.at - at)) best = sample;
  }
  return best;
}

/** The runs of samples that have a value and nothing missing between them. */
function runs(samples, key, gap) {
  const found = [];
  let last;
  for (const sample of samples) {
    if (sample[key] === null || sample[key] === undefined) {
      last = undefined;
      continue;
    }
    if (!last || sample.at - last.at > gap) found.push([]);
    found.at(-1).push(sample);
    last = sample;
  }
  return found;
}

const corner = (x, y) => `${x.toFixed(1)} ${y.toFixed(2)}`;

const path = (runs, key, x, y) =>
  runs
    .map(
      (run) => `M${run.map((sample) => corner(x(sample.at), y(sample[key]))).join("L")}${run.length === 1 ? "h1" : ""}`,
    )
    .join("");

const area = (runs, key, x, y) =>
  runs
    .map((run) => {
      const line = run.map((sample) => corner(x(sample.at), y(sample[key]))).join("L");
      return `M${corner(x(run[0].at), HEIGHT)}L${line}L${corner(x(run.at(-1).at), HEIGHT)}Z`;
    })
    .join("");

/** Round values for the top of a chart, in the units that people read. */
const TOPS = {
  number: (value) => rounded(value, 10, [1, 2, 5, 10]),
  bytes: (value) => rounded(value, 1024, [1, 2, 5, 10, 20, 50, 100, 200, 500, 1024]),
  seconds: (value) =>
    [1, 2, 5, 10, 20, 30, 60, 120, 300, 600, 1200, 1800, 3600, 7200, 18000, 43200].find((top) => top >= value) ??
    rounded(value / 86400, 10, [1, 2, 5, 10]) * 86400,
};

function rounded(value, base, steps) {
  if (value <= 1) return 1;
  const power = base ** Math.floor(Math.log(value) / Math.log(base) + 1e-9);
  return steps.map((step) => step * power).find((step) => step >= value) ?? base * power;
}
