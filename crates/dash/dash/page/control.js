// Stopping and restarting deliveries: the blocking message of a partition, unblocking it, pauses.

import { Failure, call, get, query } from "./api.js";
import { h, show } from "./dom.js";
import { count, errorSummary, group, of } from "./format.js";
import { confirm } from "./forms.js";
import { badge, button, missing, say, section, table, to } from "./parts.js";
import { when } from "./time.js";
import { watch } from "./watch.js";

/**
 * @typedef {{ error: string, attempt: number, at: string }} LastError
 * @typedef {{ failures?: number, keyDelays?: number }} Counts
 * @typedef {Counts & { lastError?: LastError | null, leaseHolder?: string | null, waitRequested?: boolean }} Blocker
 * @typedef {{ queue: string, consumerGroup?: string | null, key?: string, partition?: string | null, partitionPrefix?: string }} Scope
 * @typedef {Scope & { since: string }} Pause
 *
 * @typedef {object} Blocked
 * @property {string} queue
 * @property {string} consumerGroup
 * @property {string} partition
 * @property {string} reason
 * @property {number | null} [offset]
 * @property {LastError | null} [lastError]
 * @property {number} [expiredLeases]
 * @property {object} [unordered]
 */

/** The reasons for a wait that a retry ends. */
export const WAITS = ["held", "backoff", "waiting_for_room", "key_delayed"];

/** @type {(route: string, body: object) => Promise<any>} */
function post(route, body) {
  const options = { body, exact: false };
  return call("POST", `api/v1/${route}`, options);
}

/**
 * The last error and the lease holder, where they are known.
 * @param {Blocker} blocker
 */
export function blockerNotes({ lastError, leaseHolder, failures, waitRequested }) {
  // A retry or a key delay also leaves a last error, without being a failure.
  const lead = `${failures ? `${of(failures, "failure")}. ` : ""}Last unsuccessful delivery ended `;
  return [
    leaseHolder && h("small", null, `Lease holder: ${leaseHolder}`),
    lastError && !waitRequested && [
      h("small", null, lead, when(lastError.at), lastError.error ? ":" : "."),
      errorSummary(lastError.error) !== lastError.error && h("b", { class: "brief" }, errorSummary(lastError.error)),
      lastError.error !== "" && h("pre", { class: "error", tabindex: "0" }, lastError.error),
    ],
  ];
}

/**
 * The buttons that apply to a row of the lag listing.
 * @param {Blocked} row
 * @param {() => void} changed
 */
export function unblockButtons(row, changed) {
  const { queue, consumerGroup, partition, offset, reason } = row;
  const canRetry = WAITS.includes(reason);
  const canGiveUp = Boolean(row.lastError || row.expiredLeases) || reason === "leased";
  /** @type {(action: string) => Promise<unknown>} */
  const send = (action) => {
    const failedBy = action === "retry" ? row.lastError?.at : undefined;
    return post("unblock", { queue, consumerGroup, partition, action, offset, failedBy });
  };
  const done = typeof offset === "number" ? `Retrying offset ${offset} of ${partition}.` : `Retrying ${partition}.`;
  // The second click of a double click would only be refused.
  const retry = (/** @type {MouseEvent} */ event) => event.detail < 2 && act(() => send("retry"), done, changed);
  const effect = row.unordered
    ? `${group(consumerGroup)} gives up only this job.`
    : `${group(consumerGroup)} continues with the next message. A later replay is delivered out of order.`;
  const next = row.unordered ? "The rest of its batch" : "The next message";
  const giveUp = () =>
    confirm({
      title: `Dead-letter offset ${offset} of ${partition}?`,
      about: [effect, ...(reason === "leased" ? [`The consumer loses its lease. ${next} waits until it would have expired.`] : [])],
      action: "Dead-letter",
      send: async () => {
        await send("dlq");
        say(`Dead-lettered offset ${offset} of ${partition}.`);
        changed();
      },
    });
  return (
    (canRetry || canGiveUp) &&
    h("div", { class: "actions" }, canRetry && button("Retry now", retry, "quiet"), canGiveUp && button("Dead-letter", giveUp, "quiet"))
  );
}

/**
 * Sends a request that needs no confirmation, and reports its result.
 * @param {() => Promise<unknown>} send
 * @param {string} done
 * @param {() => void} changed
 */
async function act(send, done, changed) {
  try {
    await send();
    say(done);
  } catch (failure) {
    if (!(failure instanceof Failure)) throw failure;
    say(failure.message, "bad");
  }
  changed();
}

/** @param {Scope} scope */
export function scopeName({ queue, consumerGroup, key, partition, partitionPrefix: prefix }) {
  const [kind, name] = Object.entries({ "customer key": key, partition, prefix }).find(([, value]) => value) ?? [];
  return `${kind ? `${kind} ${name} of ` : ""}${queue}${consumerGroup ? ` for ${group(consumerGroup)}` : ""}`;
}

/**
 * The address of the page that shows a scope.
 * @param {Scope} scope
 */
function scopePage({ queue, key, partition }) {
  if (key) return to("key", queue, key);
  return partition ? to("partitions", queue, partition) : to("queues", queue);
}

/**
 * Asks, and pauses a scope.
 * @param {Scope} scope
 * @param {() => void} changed
 */
function pause(scope, changed) {
  confirm({
    title: `Pause ${scopeName(scope)}?`,
    about: "Consumers receive nothing from it until it is resumed. Pushes continue, and open leases can finish.",
    action: "Pause",
    send: async () => {
      await post("pause", scope);
      say(`Paused ${scopeName(scope)}.`);
      changed();
    },
  });
}

/**
 * The fields that identify a pause. That of a key also lists the partitions that it covers.
 * @type {(pause: Scope) => Scope}
 */
const scopeOfPause = ({ queue, consumerGroup, key, partition, partitionPrefix }) =>
  key ? { queue, consumerGroup, key } : { queue, consumerGroup, partition, partitionPrefix };

/** @param {Scope} scope */
function pauseId(scope) {
  const { queue, consumerGroup, key, partition, partitionPrefix } = scopeOfPause(scope);
  return JSON.stringify([queue, consumerGroup, key, partition, partitionPrefix]);
}

/**
 * Whether exactly this scope is paused, so that resuming it has an effect.
 * @type {(scope: Scope, rows: Pause[]) => boolean}
 */
export const hasPause = (scope, rows) => rows.some((row) => pauseId(row) === pauseId(scope));

/** @type {(scope: Scope, changed: () => void) => Promise<void>} */
function resume(scope, changed) {
  const body = scopeOfPause(scope);
  return act(() => post("resume", body), `Ended the pause of ${scopeName(body)}.`, changed);
}

/**
 * Resume for a scope that is paused, and otherwise Pause.
 * @type {(scope: Scope, rows: Pause[], changed: () => void, kind?: string) => HTMLElement}
 */
export const pauseButton = (scope, rows, changed, kind) =>
  hasPause(scope, rows) ? button("Resume", () => resume(scope, changed), kind) : button("Pause", () => pause(scope, changed), kind);

/**
 * A section with the pauses that affect a scope. It is hidden while there are none. `control` pauses or resumes the scope.
 * @param {AbortSignal} life
 * @param {Scope} selection
 * @param {() => void} changed
 * @returns {{ element: HTMLElement, control: HTMLElement, look: () => void }}
 */
export function pauses(life, selection, changed) {
  const element = h("div");
  const control = h("span", { class: "pause" }, pauseButton(selection, [], changed));
  /** @type {{ title: unknown, cell: (row: Pause) => unknown, more?: boolean }[]} */
  const columns = [
    { title: "Scope", cell: (row) => h("a", { href: scopePage(row) }, scopeName(row)) },
    { title: "Since", more: true, cell: (row) => when(row.since) },
    {
      title: h("span", { class: "unseen" }, "Actions"),
      cell: (row) => h("div", { class: "row-actions" }, button("Resume", () => resume(row, changed), "quiet")),
    },
  ];
  const look = watch(
    life,
    () => get(`api/v1/resources/pauses${query(selection)}`, { signal: life }),
    (/** @type {{ data?: { pauses: Pause[], truncated: boolean }, failure?: Error }} */ { data, failure }) => {
      const rows = data?.pauses ?? [];
      const state = hasPause(selection, rows) && badge("paused", "fair");
      show(control, pauseButton(selection, rows, changed), state);
      if (!data || rows.length === 0) return show(element);
      const list = table({ label: "Paused", rows, key: pauseId, empty: "", columns });
      const note = data.truncated && h("p", { class: "note" }, `Showing the first ${count(rows.length)}.`);
      return show(element, section("Paused", failure && missing(failure), list, note));
    },
  );
  return { element, control, look };
}
