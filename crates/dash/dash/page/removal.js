// Cancelling a message, and purging or erasing a key after a dry run.

import { Failure, call, get, newId, segment } from "./api.js";
import { h, show } from "./dom.js";
import { bytes, count, group, of } from "./format.js";
import { confirm, field, form, isTyped, open, text } from "./forms.js";
import { allMatches, jobAddress } from "./job.js";
import { covers, keyText, scopeOf } from "./key.js";
import { badge, facts, fill, missing, say, section, table } from "./parts.js";
import { when } from "./time.js";
import { watch } from "./watch.js";

/**
 * @typedef {import("./key.js").Key} Key
 * @typedef {{ queue: string, partition: string, transactionId: string, kind?: string | null }} Message
 * @typedef {{ partitions: number, messages: number, pending: number, bytes: number, deadLetters: number, timers: number, timersLeft?: number }} Counts
 * @typedef {{ id: string, status: string, requestedAt: string, waitingFor: { name: string, reason: string }[] }} Progress
 * @typedef {Counts & Progress} Erasure
 */

const CANCEL_ABOUT = "No group receives the message afterwards. A consumer that already has it may still finish it, but without its writes. It cannot be undone.";

/** @type {Record<string, [kind: string, meaning: string]>} */
const STATUSES = {
  removing: ["fair", "The partitions are being deleted."],
  rewriting: ["fair", "No request shows the data, but files may still have it."],
  done: ["good", "The data is in no file of any member or standby."],
};

/**
 * The dry run of an erasure warns of an empty scope, which its dialog says too.
 * @type {(route: string, body: object) => Promise<any>}
 */
function post(route, body) {
  const options = { body, warns: route !== "erasures" || !("dryRun" in body) };
  return call("POST", `api/v1/${route}`, options);
}

/**
 * Cancels the messages with an ID, and returns the outcome as text. With a kind, it cancels only its jobs, and also delayed ones.
 * @param {Message} message
 */
export async function cancelById({ queue, partition, transactionId, kind }) {
  const message = { queue, partition, transactionId };
  const { completedBy, heldBy } = await (kind ? post("jobs/cancel", { ...message, kind }) : post("cancel", message));
  /** @type {(label: string, groups: string[]) => string} */
  const listed = (label, groups) => (groups.length > 0 ? ` ${label} ${groups.map(group).join(", ")}.` : "");
  return `Cancelled ${transactionId}.${listed("Already completed by", completedBy)}${listed("Still leased to", heldBy)}`;
}

/** @type {(message: Message, changed: () => void) => Promise<void>} */
async function sendCancel(message, changed) {
  say(await cancelById(message));
  changed();
}

/**
 * Asks, and cancels a message.
 * @param {Message} message
 * @param {() => void} changed
 */
export function cancelMessage(message, changed) {
  confirm({
    title: `Cancel message ${message.transactionId}?`,
    about: [CANCEL_ABOUT, `This applies to every message with this transaction ID in ${message.queue} / ${message.partition}.`],
    action: "Cancel message",
    send: () => sendCancel({ ...message, kind: null }, changed),
  });
}

/**
 * Asks for a message of a key, and cancels it.
 * @param {Key} key
 * @param {() => void} changed
 */
export function cancelInKey(key, changed) {
  const fields = /** @type {never[]} */ ([
    field("Transaction ID", text("transactionId", "", { required: true })),
    field("Kind", text("kind", "", { placeholder: "Any" })),
    field("Partition", text("partition", "", { placeholder: "Any" }), "The kind and the partition are needed only if several jobs have the ID."),
  ]);
  const send = async (/** @type {{ partition: string, transactionId: string, kind: string }} */ { partition, transactionId, kind }) => {
    if (partition && !covers(key, partition)) throw new Failure(0, "This partition belongs to another customer key.");
    const matches = await allMatches({ ...(partition ? { queue: key.queue, partition } : scopeOf(key)), transactionId });
    const jobs = matches.filter((job) => ["message", "timer"].includes(job.source) && (!kind || job.kind === kind));
    const choices = [...new Set(jobs.map((job) => `${job.kind ?? "a message"} in ${job.partition}`))];
    if (choices.length === 0) throw new Failure(0, "The customer key has no such message or delayed job.");
    if (choices.length > 1) throw new Failure(0, `Several jobs have this ID: ${choices.join(", ")}. Enter the kind or the partition of one.`);
    const found = { queue: key.queue, partition: jobs[0].partition, transactionId, kind: jobs[0].kind };
    if (jobs.every(({ source }) => source === "message")) return sendCancel(found, changed);
    say(`${transactionId} is a delayed or recurring job. Nothing was cancelled yet: select “Cancel timer”.`);
    location.hash = jobAddress(found);
    return undefined;
  };
  confirm({ title: `Cancel a message of ${key.name}`, about: CANCEL_ABOUT, action: "Cancel message", fields, send });
}

/** @param {Counts} counts */
const counted = ({ messages, pending, partitions, bytes: size }) =>
  `${of(messages, "message")} (${count(pending)} unconsumed, ${bytes(size)}) in ${of(partitions, "partition")}`;

/**
 * Opens a dialog that counts with a dry run, and then shows what `ask` returns.
 * @param {string} title
 * @param {string} route
 * @param {Key} key
 * @param {(counts: Counts, close: () => void) => unknown} ask
 */
function afterDryRun(title, route, key, ask) {
  open(title, (/** @type {() => void} */ close) => {
    const body = h("div", null, h("div", { class: "note" }, "Counting messages…"));
    fill(
      body,
      () => post(route, { ...scopeOf(key), dryRun: true, timers: true }),
      (/** @type {Counts} */ counts) => ask(counts, close),
    );
    return [
      facts([
        ["Queue", key.queue],
        ["Scope", keyText(key)],
      ]),
      body,
    ];
  });
}

/**
 * Counts, asks, and purges the messages and delayed jobs of a key.
 * @param {Key} key
 * @param {() => void} changed
 */
export function purge(key, changed) {
  // With it, a second attempt finishes the first and spares newer messages.
  const attempt = newId();
  afterDryRun(`Purge customer key ${key.name}?`, "purge", key, (counts, close) => {
    const left = counts.timersLeft ? ` ${of(counts.timersLeft, "recurring timer")} will still fire.` : "";
    if (counts.messages + counts.timers === 0) return h("p", { class: "empty" }, `The customer key has no messages.${left}`);
    const withTimers = (/** @type {{ timers: number }} */ { timers }) => (timers ? ` and ${of(timers, "delayed job")}` : "");
    const send = async () => {
      const purged = await post("purge", { ...scopeOf(key), idempotencyKey: attempt, timers: true }).finally(changed);
      close();
      say(`Purged ${of(purged.messages, "message")}${withTimers(purged)} of ${key.name}.`);
    };
    const fields = [
      h("p", null, h("b", null, `Dry run: ${counted(counts)}${withTimers(counts)} will be removed.`)),
      h("p", null, `So will those that are pushed before you confirm.${left} Dead letters and limits stay. It cannot be undone.`),
    ];
    return form({ fields, note: null, action: "Purge", kind: "danger", cancel: close, send });
  });
}

/**
 * Counts, asks, and erases a key.
 * @param {Key} key
 * @param {(id: string) => void} begun
 */
export function erase(key, begun) {
  afterDryRun(`Erase customer key ${key.name}?`, "erasures", key, (counts, close) => {
    const send = async (/** @type {{ name: string }} */ { name }) => {
      if (!isTyped(name, key.name)) throw new Failure(0, "The name does not match.");
      begun((await post("erasures", { ...scopeOf(key) })).id);
      close();
    };
    const others = `${of(counts.deadLetters, "dead letter")} and ${of(counts.timers, "timer")}`;
    const isEmpty = counts.partitions + counts.deadLetters + counts.timers === 0;
    const fields = [
      h("p", null, h("b", null, `Dry run: ${counted(counts)}, ${others} will be erased.`)),
      isEmpty && h("p", { class: "fair" }, "The customer key has no data. An erasure removes only the bytes of what was deleted before."),
      h(
        "p",
        null,
        "The partitions are deleted with their traces, stream state, cursors, pauses and limits. Then every node rewrites its files. ",
        "Earlier backups and exports keep the data. Stop the key's producers first. It cannot be undone.",
      ),
      field("Type the customer key to confirm", text("name", "", { required: key.name !== "" })),
    ];
    return form({ fields, note: null, action: "Erase", kind: "danger", cancel: close, send });
  });
}

/** @param {Erasure} erasure */
function progress({ status, waitingFor }) {
  const [kind, meaning] = Object.hasOwn(STATUSES, status) ? STATUSES[status] : ["", ""];
  return [
    badge(status, kind),
    h("small", null, meaning),
    waitingFor.map(({ name, reason }) => h("small", null, `Waiting for ${name}: ${reason}`)),
  ];
}

/**
 * A section with the progress of erasures. It is hidden while there are none.
 * @param {AbortSignal} life
 * @param {string[]} ids The caller may add to it, and then calls `look`.
 * @returns {{ element: HTMLElement, look: () => void }}
 */
export function erasures(life, ids) {
  const element = h("div");
  /** @type {{ title: string, cell: (row: Erasure) => unknown, more?: boolean }[]} */
  const columns = [
    { title: "Erasure", cell: (row) => [h("code", null, row.id), h("small", null, counted(row))] },
    { title: "Requested", more: true, cell: (row) => when(row.requestedAt) },
    { title: "Status", cell: progress },
  ];
  const key = (/** @type {Erasure} */ row) => row.id;
  const note = "The address of this page holds these IDs. Keep it to come back: the broker does not list erasures.";
  const look = watch(
    life,
    () => Promise.all(ids.map((id) => get(`api/v1/erasures/${segment(id)}`, { signal: life }))),
    (/** @type {{ data?: Erasure[], failure?: Error }} */ { data = [], failure }) => {
      if (ids.length === 0) return show(element);
      const list = data.length > 0 && table({ label: "Erasures", rows: data, key, empty: "", columns });
      return show(element, section("Erasures", failure && missing(failure), list, h("p", { class: "note" }, note)));
    },
  );
  return { element, look };
}
