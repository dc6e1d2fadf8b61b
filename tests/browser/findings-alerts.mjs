// Evaluates the shipped alert rules on real scrapes, which are continued in time so that no test waits for a rule's delay.

import { execFile } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

const RULES = process.env.QUEEN_RULES;
const SCRAPE_SECONDS = 4;
/** A series continues as it did in this many of the last intervals. */
const TREND_INTERVALS = 4;
/** Longer than any alert about work takes, and shorter than `QueenDiskFilling`, which depends on the test machine. */
const HORIZON_MINUTES = 29;

const ruleWords = new Set(readFileSync(RULES, "utf8").match(/\w+/g));

/** The series of a metrics page that the rules use, with the labels that Prometheus would add. */
function parse(text, instance) {
  const target = `job="queen",instance="${instance}"`;
  const samples = new Map([[`up{${target}}`, 1]]);
  for (const [, name, labels, value] of text.matchAll(/^(\w+)(?:\{(.*)\})? (\S+)$/gm)) {
    if (ruleWords.has(name)) samples.set(`${name}{${labels ? `${labels},` : ""}${target}}`, Number(value));
  }
  return samples;
}

/** Scrapes some nodes at a fixed interval, as Prometheus does. */
export class Scraper {
  #urls;
  #scrapes = [];

  constructor(urls) {
    this.#urls = urls;
  }

  /** The number of scrapes so far. */
  get count() {
    return this.#scrapes.length;
  }

  /** Whether there are enough scrapes for a trend, and one of them began after the first `count`. */
  hasTrendAfter(count) {
    return this.count > Math.max(count + 1, TREND_INTERVALS);
  }

  /** Scrapes once, and returns when the next scrape is due. */
  async step() {
    const due = sleep(SCRAPE_SECONDS * 1000);
    const at = performance.now() / 1000;
    const samples = new Map();
    for (const url of this.#urls) {
      const response = await fetch(`${url}/metrics/prometheus`);
      if (!response.ok) throw new Error(`scrape of ${url}: ${response.status}`);
      for (const [series, value] of parse(await response.text(), new URL(url).host)) samples.set(series, value);
    }
    this.#scrapes.push({ at, samples });
    await due;
  }

  /** Every series as promtool reads it: the scraped values, and then their continuation. */
  series() {
    const names = new Set(this.#scrapes.flatMap(({ samples }) => [...samples.keys()]));
    const remaining = Math.ceil((HORIZON_MINUTES * 60) / SCRAPE_SECONDS) - this.count;
    return [...names].map((series) => {
      const values = this.#scrapes.map(({ samples }) => samples.get(series));
      const last = values.at(-1);
      const step = this.#rate(series) * SCRAPE_SECONDS;
      const future = last === undefined ? [] : [`${last + step}+${step}x${remaining}`];
      return { series, values: [...values.map((value) => value ?? "stale"), ...future].join(" ") };
    });
  }

  /** The recent growth per second of a counter, or of an age that grows with the clock. Any other gauge keeps its value. */
  #rate(series) {
    const recent = this.#scrapes.slice(-TREND_INTERVALS - 1).filter(({ samples }) => samples.has(series));
    if (recent.length < 2) return 0;
    const values = recent.map(({ samples }) => samples.get(series));
    const rate = (values.at(-1) - values[0]) / (recent.at(-1).at - recent[0].at);
    const isCounter = /^\w+_(total|bucket)\{/.test(series);
    const keepsGrowing = values.every((value, at) => at === 0 || value > values[at - 1]);
    const isAge = /^\w+_seconds\{/.test(series) && values.length > TREND_INTERVALS && keepsGrowing && rate > 0.5;
    return isCounter || isAge ? rate : 0;
  }
}

/** Rejects unless exactly these alerts fire at some time, for the tenant or for a node. */
export async function expectAlerts(series, tenant, alerts) {
  // `QueenSlowDisk` depends on the test machine.
  const fired = (labels) =>
    `count_over_time(ALERTS{alertstate="firing", alertname!="QueenSlowDisk", ${labels}}[${HORIZON_MINUTES}m])`;
  const ofTenant = `tenant="${tenant ?? ""}"`;
  const check = {
    expr: `group by (alertname) (${fired(ofTenant)} or ${fired('queue=""')})`,
    eval_time: `${HORIZON_MINUTES}m`,
    exp_samples: alerts.map((name) => ({ labels: `{alertname="${name}"}`, value: 1 })),
  };
  const tests = [{ interval: `${SCRAPE_SECONDS}s`, input_series: series, promql_expr_test: [check] }];
  const directory = mkdtempSync(join(tmpdir(), "queen-alerts-"));
  try {
    const file = join(directory, "test.yml");
    writeFileSync(file, JSON.stringify({ rule_files: [RULES], evaluation_interval: "15s", tests }));
    await promisify(execFile)("promtool", ["test", "rules", file]);
  } finally {
    rmSync(directory, { recursive: true });
  }
}
