// Downloads the export of a key, one page at a time.

import { Failure, call, read } from "./api.js";
import { h, show } from "./dom.js";
import { bytes, of } from "./format.js";
import { form, open } from "./forms.js";
import { keyText, scopeOf } from "./key.js";

/**
 * @typedef {import("./key.js").Scope} Scope
 * @typedef {{ scope: Scope, blob: Blob, messages: number, deadLetters: number, timers: number }} Exported
 */

/** The browser holds an export until it is complete, so a larger one is left to the command line. */
const BYTES_MAX = 128 * 1024 * 1024;

/** @param {string} word */
const quoted = (word) => `'${word.replaceAll("'", "'\\''")}'`;

/** @param {Scope} scope */
function fileName({ queue, key, partition }) {
  const name = `${queue}-${key ?? partition ?? "empty-key"}`;
  return `${name.replace(/[^\p{L}\p{N}.]+/gu, "-").replace(/^[-.]+/, "")}.jsonl`;
}

/** @param {Scope} scope */
function command(scope) {
  const { queue, key, partition, partitionPrefix: prefix } = scope;
  const flags = Object.entries({ key, partition, prefix }).flatMap(([flag, value]) => (value ? [`--${flag}=${quoted(value)}`] : []));
  return `queen export ${flags.join(" ")} --to ${fileName(scope)} -- ${quoted(queue)}`;
}

/**
 * Follows the pages of one scope. The lines are copied as text, so payloads keep their bytes.
 * @param {Scope} scope
 * @param {AbortSignal} signal
 * @param {(size: number) => void} received Called with the size of each page. It throws to end the export.
 * @returns {Promise<Exported>}
 */
async function pagesOf(scope, signal, received) {
  const parts = [];
  let timers = 0;
  /** @type {string | undefined} */
  let cursor;
  for (;;) {
    const options = { body: { ...scope, cursor }, signal, raw: true };
    const page = await call("POST", "api/v1/export", options);
    const lastAt = page.trimEnd().lastIndexOf("\n") + 1;
    const last = read(page.slice(lastAt));
    if (last?.type !== "more" && last?.type !== "end") throw new Failure(0, "The export was cut off. Nothing was saved.");
    const part = new Blob([last.type === "end" ? page : page.slice(0, lastAt)]);
    received(part.size);
    parts.push(part);
    // The last line does not count the timers.
    timers += page.match(/^\{"type":"timer"/gm)?.length ?? 0;
    if (last.type === "end") {
      const blob = new Blob(parts, { type: "application/x-ndjson" });
      return { scope, blob, messages: last.messages, deadLetters: last.deadLetters, timers };
    }
    cursor = last.cursor;
  }
}

/**
 * Starts a download, and returns a line with a link that repeats it until `signal` is aborted.
 * @param {Exported} file
 * @param {AbortSignal} signal
 */
function save({ scope, blob, messages, deadLetters, timers }, signal) {
  const href = URL.createObjectURL(blob);
  signal.addEventListener("abort", () => setTimeout(() => URL.revokeObjectURL(href), 10_000));
  const anchor = h("a", { href, download: fileName(scope) }, fileName(scope));
  anchor.click();
  const contents = `${of(messages, "message")}${timers > 0 ? `, ${of(timers, "timer")}` : ""} and ${of(deadLetters, "dead letter")}, ${bytes(blob.size)}`;
  return h("p", { class: "good" }, anchor, h("small", null, contents));
}

/**
 * Opens the dialog. Closing it stops the export.
 * @param {import("./key.js").Key} key
 */
export function exportKey(key) {
  const scope = /** @type {Scope} */ (scopeOf(key));
  const closed = new AbortController();
  const status = h("p", { class: "note", role: "status" });
  const send = async () => {
    let total = 0;
    const received = (/** @type {number} */ size) => {
      total += size;
      if (total > BYTES_MAX) throw new Failure(0, `The export exceeds ${bytes(BYTES_MAX)}. Nothing was saved. Use queen export.`);
      show(status, `Received ${bytes(total)}…`);
    };
    try {
      const file = await pagesOf(scope, closed.signal, received);
      if (file.messages + file.deadLetters + file.timers > 0) return save(file, closed.signal);
      return h("p", { class: "empty" }, "The customer key has no messages, timers or dead letters.");
    } catch (failure) {
      if (closed.signal.aborted) return undefined;
      throw failure;
    } finally {
      show(status);
    }
  };
  const fields = [
    h(
      "p",
      null,
      `Downloads the messages, timers and dead letters of ${keyText(key)} as JSON Lines. `,
      "Payloads are in plain text, even if the queue is encrypted.",
    ),
    h("p", null, `For more than ${bytes(BYTES_MAX)}, use the command line:`),
    h("pre", { tabindex: "0" }, command(scope)),
  ];
  open(`Export customer key ${key.name}`, (/** @type {() => void} */ close) => form({ fields, note: status, action: "Export", cancel: close, send }));
  status.closest("dialog").addEventListener("close", () => closed.abort());
}
