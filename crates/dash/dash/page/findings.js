// The broker's findings: the overview's headline and list, and the state of a queue.

import { h } from "./dom.js";
import { count } from "./format.js";
import { badge, missing, to } from "./parts.js";

/**
 * @typedef {"critical" | "warning" | "info"} Severity
 *
 * @typedef {object} Finding
 * @property {string} code
 * @property {Severity} severity
 * @property {string} cause
 * @property {string} effect
 * @property {string} nextStep
 * @property {string | null} command
 * @property {string | null} queue
 * @property {string | null} consumerGroup
 * @property {string | null} key
 * @property {string | null} partition
 * @property {number | null} nodeId
 *
 * @typedef {object} Report
 * @property {Finding[]} findings Worst first.
 * @property {number} total
 * @property {boolean} complete
 * @property {string} [incompleteReason]
 * @property {boolean} limited
 * @property {boolean} workersKnown
 *
 * @typedef {{ data?: Report, failure?: Error & { status: number } }} Loaded
 */

/** Findings that are shown before the rest is expanded. */
const SHOWN = 6;

/** @type {Record<Severity, [word: string, tone: string]>} */
const SEVERITIES = { critical: ["Critical", "bad"], warning: ["Warning", "fair"], info: ["Note", ""] };

/** The findings about a group as a whole, or about its workers. */
const GROUP_CODES = ["no_worker", "too_few_workers", "long_job", "jobs_failing", "lagging"];

/**
 * The words for the states of a queue that differ from their codes.
 * @type {Map<string, string>}
 */
const STATE_WORDS = new Map([
  ["cap", "at a cap"],
  ["stalled_batch", "stalled batch"],
  ["no_group", "no consumer group"],
]);

/**
 * The overview's headline. It says that all is well only after a complete, current report.
 * @param {Loaded} loaded
 * @param {{ health?: { status: string }, failures: { health?: Error } }} node
 */
export function headline({ data, failure }, { health, failures }) {
  if (!health && failures.health) return "Node unreachable";
  const report = failure ? undefined : data;
  const issues = report?.findings.filter(({ severity }) => severity !== "info") ?? [];
  if (issues.some(({ severity }) => severity === "critical")) return "Critical issue detected";
  if (health && health.status !== "healthy") return "Node unavailable";
  if (!report) return failure ? "Status unknown" : "Loading…";
  if (issues.length === 0) return report.complete ? "No issues detected" : "Status unknown";
  const mayHaveMore = report.total > issues.length && issues.length === report.findings.length;
  return `${mayHaveMore ? "At least " : ""}${count(issues.length)} ${issues.length === 1 ? "issue needs" : "issues need"} attention`;
}

/**
 * The findings in the broker's order, after any reason why some may be missing.
 * @param {Loaded} loaded
 */
export function findingList({ data, failure }) {
  if (failure) return missing(failure);
  if (!data) return null;
  const { findings, total, complete, incompleteReason, limited, workersKnown } = data;
  const rest = findings.slice(SHOWN);
  return [
    !complete && h("p", { class: "missing" }, "Only this node's own issues are listed.", h("small", null, incompleteReason)),
    complete && !workersKnown && h("p", { class: "note" }, "Workers are unknown for 30 seconds after a start or a leader change."),
    limited && h("p", { class: "note" }, "This covers only what your token may read."),
    findings.length > 0 && h("ul", { class: "attention", "data-key": "first" }, findings.slice(0, SHOWN).map(item)),
    rest.length > 0 &&
      h(
        "details",
        { class: "rest", "data-key": "rest" },
        h("summary", null, `${count(total - SHOWN)} more`),
        h("ul", { class: "attention" }, rest.map(item)),
        total > findings.length && h("p", { class: "note" }, `Showing the first ${count(findings.length)} of ${count(total)}.`),
      ),
  ];
}

/** @param {Finding} finding */
function item(finding) {
  const { code, severity, cause, effect, nextStep, command, queue, consumerGroup, key, partition, nodeId } = finding;
  return h(
    "li",
    { "data-code": code, "data-key": JSON.stringify([code, queue, consumerGroup, key, partition, nodeId]) },
    badge(...SEVERITIES[severity]),
    h("div", null, h("a", { href: pageOf(finding) }, cause), h("p", null, effect)),
    h("div", null, h("p", null, h("b", null, "Next step:"), " ", nextStep), command && h("code", null, command)),
  );
}

/**
 * The address of the page on which a finding can be examined.
 * @param {Finding} finding
 */
function pageOf({ code, queue, consumerGroup, key, partition }) {
  if (queue === null) return to(code === "disk_full" ? "usage" : "system");
  if (code === "dead_letters") return to("dead-letters", queue);
  if (consumerGroup !== null && GROUP_CODES.includes(code)) return to("consumers", consumerGroup);
  if (key !== null && code !== "stuck_partition") return to("key", queue, key);
  return partition === null ? to("queues", queue) : to("partitions", queue, partition);
}

/**
 * The state of a queue: its worst finding, or else whether it has work.
 * @param {{ state: string, severity: Severity | null }} queue
 */
export function stateBadge({ state, severity }) {
  const word = STATE_WORDS.get(state) ?? state.replaceAll("_", " ");
  return badge(word, severity ? SEVERITIES[severity][1] : state === "working" ? "good" : "");
}
