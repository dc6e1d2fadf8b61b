// Replays the dead letters that match a filter: a dry run, a confirmation, then batches with progress.

import { call, query } from "./api.js";
import { h, show } from "./dom.js";
import { count, group, local, of } from "./format.js";
import { choice, field, form, open } from "./forms.js";
import { button, facts, fill, say } from "./parts.js";

/**
 * @typedef {{ queue: string, consumerGroup?: string, key?: string, partition?: string, partitionPrefix?: string, from?: string, to?: string, error?: string, signature?: string, where?: string }} Filter
 * @typedef {{ matched: number, replayed: number, remaining: number, to: string, error: string | null }} Result
 */

/** Dead letters per request. Progress is shown, and a stop takes effect, between requests. */
const BATCH = 1000;

const RECIPIENTS = [
  ["default", "The queue's default"],
  ["all", "All consumer groups"],
  ["failed", "Only the group that failed"],
];

/** The field that selects the groups that receive a replayed message. */
export const recipients = () =>
  field(
    "Deliver to",
    choice("recipients", RECIPIENTS, "default"),
    "The default is the failed group with the recommended preset or compaction, and otherwise all groups. " +
      "With all groups, those that already processed the message receive it again.",
  );

/**
 * The `failedGroupOnly` for a value of that field; `undefined` leaves it to the queue.
 * @param {string} value
 */
export const isGroupOnly = (value) => (value === "default" ? undefined : value === "failed");

/**
 * A filter, for the confirmation of a bulk action.
 * @param {Filter} filter
 */
export const filterFacts = ({ queue, consumerGroup, key, partition, partitionPrefix, from, to, error, signature, where }) =>
  facts([
    ["Queue", queue],
    ["Consumer group", consumerGroup ? group(consumerGroup) : "All"],
    key ? ["Customer key", key] : ["Partition", partition || (partitionPrefix ? `${partitionPrefix}…` : "All")],
    from && ["Failed from", local(from)],
    to && ["Failed before", local(to)],
    error && ["Error contains", h("code", null, error)],
    signature && ["Top error", h("code", null, signature)],
    where && ["Where", h("code", null, where)],
  ]);

/** @type {(parameters: object) => Promise<Result>} */
const request = (parameters) => call("POST", `api/v1/dlq/replay${query(parameters)}`);

/**
 * Counts the dead letters that match. The result's `to` is the node's time.
 * @param {Filter} filter
 */
export const dryRun = (filter) => request({ ...filter, dryRun: true });

/**
 * Opens the dialog. Closing it stops the replay after the current batch.
 * @param {Filter} filter
 * @param {() => void} changed Called when a run ends, whatever its outcome.
 */
export function replayMatching(filter, changed) {
  open("Replay dead letters", (/** @type {() => void} */ close) => {
    const body = h("div", null, h("div", { class: "note" }, "Counting dead letters…"));
    fill(
      body,
      () => dryRun(filter),
      // The dry run's `to` excludes later failures, so a replay never exceeds the count that was confirmed.
      (/** @type {Result} */ { matched, to }) =>
        matched === 0
          ? h("p", { class: "empty" }, "No dead letters match the filter.")
          : confirmation({ ...filter, to }, matched, close, changed),
    );
    return [filterFacts(filter), body];
  });
}

/**
 * @param {Filter} filter
 * @param {number} matched
 * @param {() => void} close
 * @param {() => void} changed
 */
function confirmation(filter, matched, close, changed) {
  let replayed = 0;
  let isStopped = false;
  let isUnsure = false;
  const meter = h("progress", { max: matched, value: 0, "aria-label": "Replay progress" });
  const status = h("span", { role: "status" });
  const stop = button("Stop", () => {
    isStopped = true;
  });
  const progress = h("div", { class: "progress", hidden: true }, meter, status, stop);
  const tally = () =>
    isUnsure && replayed === 0
      ? "The number of replayed dead letters is unknown."
      : `Replayed ${isUnsure && replayed < matched ? "at least " : ""}${count(replayed)} of ${of(matched, "dead letter")}.`;
  const draw = () => {
    meter.value = replayed;
    show(status, tally());
  };

  /** @type {(failedGroupOnly: boolean | undefined) => Promise<number>} */
  const run = async (failedGroupOnly) => {
    for (;;) {
      const result = await request({ ...filter, failedGroupOnly, max: BATCH }).catch((failure) => {
        // A batch that ends with 409 has replayed the dead letters before the one that it names.
        replayed += failure.body?.replayed ?? 0;
        isUnsure ||= failure.isUnsure;
        throw failure;
      });
      // The count of a lost response is missing, but the dialog's `to` selects the same dead letters each time.
      replayed = isUnsure ? matched - result.remaining : replayed + result.replayed;
      draw();
      if (result.remaining === 0 || isStopped || !progress.isConnected) return result.remaining;
    }
  };

  /** @param {{ recipients: string }} values */
  const send = async (values) => {
    isStopped = false;
    progress.hidden = stop.hidden = false;
    draw();
    try {
      const remaining = await run(isGroupOnly(values.recipients));
      if (remaining > 0 && progress.isConnected) {
        return h("p", { class: "fair" }, `Stopped with ${count(remaining)} remaining. Select Replay to continue.`);
      }
      close();
      say(tally());
      return undefined;
    } catch (failure) {
      if (!progress.isConnected && failure instanceof Error) say(`${tally()} ${failure.message}`, "bad");
      throw failure;
    } finally {
      stop.hidden = true;
      draw();
      changed();
    }
  };

  const summary = h(
    "p",
    null,
    h("b", null, `Dry run: ${of(matched, "dead letter")} will be replayed.`),
    " Each is appended to its partition, oldest first, and removed from the dead letters.",
  );
  return form({ fields: [summary, recipients()], note: progress, action: "Replay", cancel: close, send });
}
