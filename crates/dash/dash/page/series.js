// Metrics in the Prometheus text format.

const LINE = /^([a-zA-Z_:][\w:]*)(?:\{(.*)\})? (\S+)/;

/**
 * A function from a series' name, and its labels as they stand there, to its value; null for one that is not there.
 * `labels(name)` are those of the first series of that name.
 */
export function series(text) {
  const values = new Map();
  const labels = new Map();
  for (const line of text.split("\n")) {
    const [, name, own = "", value] = LINE.exec(line) ?? [];
    if (name === undefined) continue;
    // The series of Raft groups are combined: counts add up, and of levels and quantiles the highest counts.
    const shared = own.replace(/^group="\d+",?/, "");
    const key = `${name}{${shared}}`;
    const before = values.get(key);
    const isLevel = shared.includes("quantile=") || /_(ratio|full|seconds)$/.test(name);
    const combine = isLevel ? Math.max : (/** @type {number} */ a, /** @type {number} */ b) => a + b;
    values.set(key, before === undefined ? Number(value) : combine(before, Number(value)));
    if (!labels.has(name)) labels.set(name, own);
  }
  const of = (name, own = "") => values.get(`${name}{${own}}`) ?? null;
  of.labels = (name) => labels.get(name) ?? "";
  return of;
}
