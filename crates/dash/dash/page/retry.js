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
 * @typedef {{ pauses: import("./control.js").Pause[], hasBacklog: boolean, deadLetters: number }} Findings
 */

/**
 * The number of dead letters, and the node's time. A token that manages only some groups gets neither for the others.
 * @param {Scope & { consumerGroup?: string }} scope
 */
const counted = (scope) => dryRun(scope).catch((failure) => (failure.status === 403 ? undefined : Promise.reject(failure)));

/** @type {(scope: Scope) => Promise<Findings>} */
async function examine(scope) {
  const [{ pauses }, { partitions }, letters] = await Promise.all([
    get(`api/v1/resources/pauses${query(scope)}`),
    get(`api/v1/resources/partition-lag${query({ ...scope, limit: 1 })}`),
    counted(scope),
  ]);
  return { pauses, hasBacklog: partitions.length > 0, deadLetters: letters?.matched ?? 0 };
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
    /** The time of each group's first attempt. With it, a repetition leaves out the jobs that have run and failed again. */
    const firstAttempts = new Map();
    const retry = async (/** @type {string} */ consumerGroup) => {
      if (!firstAttempts.has(consumerGroup)) firstAttempts.set(consumerGroup, (await counted({ ...scope, consumerGroup }))?.to);
      const body = { ...scope, consumerGroup, action: "retry", failedBy: firstAttempts.get(consumerGroup) };
      const options = { body, exact: false };
      return call("POST", "api/v1/unblock", options);
    };
    const draw = (/** @type {Findings} */ { pauses, hasBacklog, deadLetters }) => {
      const send = async () => {
        const nothing = firstAttempts.size > 0 ? "Nothing more" : "Nothing";
        const results = await Promise.all(groups.map(retry)).finally(changed);
        close();
        const hasRetried = results.some(({ partitions, keys }) => partitions + keys > 0);
        const pause = pauses.length > 0 ? " A pause still applies." : "";
        say(hasRetried ? `Retrying ${scopeName(scope)}.${pause}` : `${nothing} of ${scopeName(scope)} was waiting for a retry.`);
      };
      const names = `${of(groups.length, "group")}: ${groups.map(group).join(", ")}`;
      const fields = [
        h("p", null, hasBacklog ? `This ends its holds and its waits for a retry, for ${names}.` : "It has no message that waits for a retry."),
        pauses.map((pause) => h("p", { class: "fair" }, `The pause of ${scopeName(pause)} still applies. Nothing that it covers is delivered until it is resumed.`)),
        deadLetters > 0 && h("p", null, `It has ${of(deadLetters, "dead letter")}, which only a replay runs again.`),
        deadLetters > 0 && h("p", null, button("Replay", replay, hasBacklog ? "" : "main")),
      ];
      // The delay of a key can outlast its backlog.
      if (!hasBacklog && deadLetters > 0) return h("form", null, fields);
      return form({ fields, note: null, action: "Retry all", kind: "main", cancel: close, send });
    };
    const body = h("div", null, h("p", { class: "note" }, "Loading…"));
    fill(body, () => examine(scope), draw);
    return body;
  });
}
