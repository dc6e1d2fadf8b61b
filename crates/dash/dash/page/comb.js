// Partitions as cells of a comb: one glance says whether work waits everywhere or in one place.

import { h, s, show } from "./dom.js";
import { count, of, span } from "./format.js";

/** The side of a cell: of few cells each may be larger. */
const side = (cells) => (cells <= 120 ? 15 : 9);
/** Shades between an empty cell and the fullest. */
const SHADES = 5;

/** A comb of the rows of `resources/partitions`; `open(row)` is called for a cell that is clicked. */
export function comb(open) {
  const drawing = s("svg", { class: "comb", role: "img" });
  const legend = h("p", { class: "legend" });
  const element = h("div", null, drawing, legend);

  function draw({ partitions, walked, truncated }) {
    // By name, not by rank: a cell keeps its place while its colour changes.
    const rows = [...partitions].sort((a, b) => order(a.queue, b.queue) || order(a.partition, b.partition));
    const most = Math.max(0, ...rows.map((row) => row.pending));
    const size = side(rows.length);
    const across = size * Math.sqrt(3);
    const columns = Math.max(8, Math.floor((element.clientWidth || 900) / across - 0.5));
    const lines = Math.ceil(rows.length / columns);
    const [width, height] = [(Math.min(columns, rows.length) + 0.5) * across, (lines * 1.5 + 0.5) * size];
    drawing.setAttribute("viewBox", `0 0 ${width.toFixed(1)} ${height.toFixed(1)}`);
    drawing.setAttribute("width", width.toFixed(1));
    drawing.setAttribute("height", height.toFixed(1));
    const full = rows.filter((row) => row.pending > 0);
    drawing.setAttribute(
      "aria-label",
      `${of(rows.length, "partition")}, ${count(full.length)} with pending messages, at most ${count(most)} per partition.`,
    );
    show(
      drawing,
      rows.map((row, at) => cell(row, most, size, [at % columns, Math.floor(at / columns)], open)),
    );
    const among = truncated ? `the first ${count(walked)} scanned` : count(walked);
    const left = walked > rows.length ? `Showing the ${count(rows.length)} largest backlogs of ${among}. ` : "";
    show(legend, left, "Pending per partition: ", h("span", { class: "shades" }, "0 ", scale(), ` ${count(most)}`));
  }

  return { element, draw };
}

const order = (a, b) => (a < b ? -1 : Number(a > b));

/** 0 for nothing, else 1 to `SHADES` by the logarithm: one message more matters less where there are many. */
export const shade = (value, most) =>
  value === 0 ? 0 : Math.max(1, Math.ceil((Math.log1p(value) / Math.log1p(most)) * SHADES));

function cell(row, most, size, [column, line], open) {
  const across = size * Math.sqrt(3);
  const x = (column + (line % 2 === 0 ? 0.5 : 1)) * across;
  const y = (line * 1.5 + 1) * size;
  const [wide, high] = [across / 2 - 0.9, size - 1];
  const points = [
    [0, -high],
    [wide, -high / 2],
    [wide, high / 2],
    [0, high],
    [-wide, high / 2],
    [-wide, -high / 2],
  ];
  const wait = row.lagSeconds ? `, oldest ${span(row.lagSeconds)}` : "";
  const text = `${row.queue} / ${row.partition}: ${count(row.pending)} pending${wait}`;
  const d = `M${points.map(([a, b]) => `${(x + a).toFixed(1)} ${(y + b).toFixed(1)}`).join("L")}Z`;
  return s("path", { class: `shade-${shade(row.pending, most)}`, d, onclick: () => open(row) }, s("title", null, text));
}

const scale = () => Array.from({ length: SHADES + 1 }, (_, at) => h("i", { class: `swatch shade-${at}` }));
