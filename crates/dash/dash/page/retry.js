// "Retry all" for a customer key: what it will reach, and what it will not.

import { call, get, query } from "./api.js";
import { scopeName } from "./control.js";
import { h } from "./dom.js";
import { group, of } from "./format.js";
import { form, open } from "./forms.js";
import { button, fill, say } from "./parts.js";
import { dryRun, replayMatching } from "./replay.js";

/**
 * @typedef {import("./key.js").Scope} Scope
 * @typedef {{ pauses: import("./control.js").Pause[], hasBacklog: boolean, deadLetters: number, now: string }} Findings
 */

/** @type {(scope: Scope) => Promise<Findings>} */
async function examine(scope) {
  const [{ pauses }, { partitions }, { matched, to }] = await Promise.all([
    get(`api/v1/resources/pauses${query(scope)}`),
    get(`api/v1/resources/partition-lag${query({ ...scope, limit: 1 })}`),
    dryRun(scope),
  ]);
  return { pauses, hasBacklog: partitions.length > 0, deadLetters: matched, now: to };
}

/**
 * Asks, and ends the holds, the waits for a retry and the delay of a key, for each of these groups.
 * @param {Scope} scope
 * @param {string[]} groups
 * @param {() => void} changed
 */
export function retryAll(scope, groups, changed) {
  open(`Retry ${scopeName(scope)}?`, (/** @type {() => void} */ close) => {
    const replay = () => {
      close();
      replayMatching(scope, changed);
    };
    const draw = (/** @type {Findings} */ { pauses, hasBacklog, deadLetters, now }) => {
      // With the dialog's time, a repetition leaves out the jobs that have run and failed again.
      const retry = (/** @type {string} */ consumerGroup) => {
        const options = { body: { ...scope, consumerGroup, action: "retry", failedBy: now }, exact: false };
        return call("POST", "api/v1/unblock", options);
      };
      const send = async () => {
        const results = await Promise.all(groups.map(retry)).finally(changed);
        close();
        const hasRetried = results.some(({ partitions, keys }) => partitions + keys > 0);
        say(hasRetried ? `Retrying ${scopeName(scope)}.` : `Nothing more of ${scopeName(scope)} was waiting for a retry.`);
      };
      const names = `${of(groups.length, "group")}: ${groups.map(group).join(", ")}`;
      const fields = [
        h("p", null, hasBacklog ? `This ends the waits of its held, failed and delayed messages, for ${names}.` : "It has no message that waits for a retry."),
        pauses.map((pause) => h("p", { class: "fair" }, `The pause of ${scopeName(pause)} still applies. Nothing that it covers is delivered until it is resumed.`)),
        deadLetters > 0 && h("p", null, `A retry does not reach its ${of(deadLetters, "dead letter")}.`),
        deadLetters > 0 && h("p", null, button("Replay", replay, hasBacklog ? "" : "main")),
      ];
      // The delay of a key can outlast its backlog.
      return hasBacklog || deadLetters === 0 ? form({ fields, note: null, action: "Retry all", kind: "main", cancel: close, send }) : fields;
    };
    const body = h("div", null, h("p", { class: "note" }, "Loading…"));
    fill(body, () => examine(scope), draw);
    return body;
  });
}
