// Selects several dead letters, also on different pages, and replays or deletes them.

import { Failure, call, segment } from "./api.js";
import { h, show } from "./dom.js";
import { count, group, of } from "./format.js";
import { form, open } from "./forms.js";
import { button, missing, say } from "./parts.js";
import { isGroupOnly, recipients } from "./replay.js";

/**
 * @typedef {{ id: string, transactionId: string, queue: string, partition: string, consumerGroup: string, offset: number }} Letter
 *
 * @typedef {object} Action
 * @property {string} verb
 * @property {string} past
 * @property {string} kind The class of its button.
 * @property {string} effect
 * @property {boolean} isOrdered Whether a failure holds back the later dead letters of its partition.
 * @property {() => unknown[]} fields
 * @property {(letter: Letter, values: Record<string, string>) => Promise<unknown>} send
 */

/** @type {Action} */
const REPLAY = {
  verb: "Replay",
  past: "Replayed",
  kind: "main",
  effect: "Each is appended to its partition, in its original order, and removed from the dead letters.",
  isOrdered: true,
  fields: () => [recipients()],
  async send({ id }, values) {
    const options = { body: { failedGroupOnly: isGroupOnly(values.recipients) }, exact: false };
    const { result } = await call("POST", `api/v1/dlq/${segment(id)}/replay`, options);
    if (result === "duplicate") throw new Failure(0, "The partition already contains a replay of this message. The dead letter was kept.");
  },
};

/** @type {Action} */
const DELETE = {
  verb: "Delete",
  past: "Deleted",
  kind: "danger",
  effect: "This cannot be undone.",
  isOrdered: false,
  fields: () => [],
  send: ({ id }) => call("DELETE", `api/v1/dlq/${segment(id)}`),
};

/**
 * The selection of one table. Put `element` above the table and `column` into it. Call `update` whenever its rows change, and
 * `clear` when its filter does.
 * @param {() => void} changed Called after an action, whatever its outcome.
 */
export function letterSelection(changed) {
  /** @type {Letter[]} */
  let rows = [];
  /** @type {Map<string, Letter>} */
  const chosen = new Map();
  const selected = () => [...chosen.values()];
  const status = h("span", { class: "note", role: "status" });
  const all = h("input", { type: "checkbox", onchange: () => select(rows, all.checked) });
  /** @param {Letter[]} gone */
  const finished = (gone) => {
    // The button that had the focus is disabled once nothing is selected.
    all.focus();
    select(gone, false);
    changed();
  };
  const buttons = [
    button("Replay selected", () => confirmAction(REPLAY, selected(), finished)),
    button("Delete selected", () => confirmAction(DELETE, selected(), finished), "danger"),
  ];
  const element = h("div", { class: "actions selection", hidden: true }, h("label", null, all, "Select all on this page"), buttons, status);

  /** @type {(letters: Letter[], isSelected: boolean) => void} */
  function select(letters, isSelected) {
    for (const letter of letters) {
      if (isSelected) chosen.set(letter.id, letter);
      else chosen.delete(letter.id);
    }
    const here = rows.filter(({ id }) => chosen.has(id)).length;
    all.checked = here > 0 && here === rows.length;
    all.indeterminate = here > 0 && !all.checked;
    for (const each of buttons) each.disabled = chosen.size === 0;
    show(status, `${count(chosen.size)} selected`, chosen.size > here && `, ${count(chosen.size - here)} not on this page`);
    for (const box of element.parentElement?.querySelectorAll("input[data-letter]") ?? []) box.checked = chosen.has(box.dataset.letter);
  }

  /** @param {Letter} letter */
  function checkbox(letter) {
    const { id, transactionId, consumerGroup } = letter;
    const onchange = () => select([letter], !chosen.has(id));
    const name = `Select ${transactionId} of ${group(consumerGroup)}`;
    return h("input", { type: "checkbox", "data-letter": id, "aria-label": name, checked: chosen.has(id), onchange });
  }

  /**
   * @param {Letter[]} letters
   * @param {number} total Of all pages. Only if this page has them all is a missing dead letter known to be gone.
   */
  function update(letters, total) {
    rows = letters;
    element.hidden = rows.length === 0;
    const isMissing = (/** @type {Letter} */ { id }) => !rows.some((row) => row.id === id);
    select(rows.length === total ? selected().filter(isMissing) : [], false);
  }

  return { element, column: { title: h("span", { class: "unseen" }, "Selected"), cell: checkbox }, update, clear: () => update([], 0) };
}

/**
 * Asks, and then applies an action to one dead letter after the other. Closing the dialog stops it.
 * @param {Action} action
 * @param {Letter[]} letters
 * @param {(gone: Letter[]) => void} finished Receives the dead letters that no longer exist.
 */
function confirmAction(action, letters, finished) {
  // The list has the newest failure first. Replaying in that order would reverse each partition.
  let remaining = letters.toSorted((a, b) => a.offset - b.offset);
  let done = 0;
  const tally = () => `${action.past} ${count(done)} of ${of(letters.length, "dead letter")}.`;
  open(`${action.verb} ${of(letters.length, "dead letter")}?`, (/** @type {() => void} */ close) => {
    const effect = h("p", null, action.effect);
    const isOpen = () => Boolean(effect.closest("dialog")?.open);
    const send = async (/** @type {Record<string, string>} */ values) => {
      const failures = [];
      const gone = [];
      const blocked = new Set();
      for (const letter of remaining) {
        if (!isOpen()) break;
        const partition = JSON.stringify([letter.queue, letter.partition]);
        if (blocked.has(partition)) {
          failures.push({ letter, failure: new Failure(0, "It waits for an earlier dead letter of its partition.") });
          continue;
        }
        try {
          await action.send(letter, values);
          done += 1;
          gone.push(letter);
        } catch (failure) {
          if (!(failure instanceof Failure)) throw failure;
          failures.push({ letter, failure });
          if (isGone(failure)) gone.push(letter);
          else if (action.isOrdered) blocked.add(partition);
        }
      }
      remaining = failures.map(({ letter }) => letter);
      const staysOpen = failures.length > 0 && isOpen();
      if (!staysOpen) {
        close();
        say([tally(), ...failures.map(describe)].join(" "), done < letters.length ? "bad" : "");
      }
      finished(gone);
      return staysOpen && h("div", { class: "missing" }, tally(), h("ul", null, failures.map((each) => h("li", null, describe(each)))));
    };
    return form({ fields: [effect, action.fields()], note: null, action: action.verb, kind: action.kind, cancel: close, send });
  });
}

/** @param {Failure & { status?: number, code?: string }} failure */
const isGone = ({ status, code }) => status === 404 && code !== "no_such_route";

/** @param {{ letter: Letter, failure: Failure }} failed */
function describe({ letter, failure }) {
  const reason = isGone(failure) ? "It has already been replayed or deleted." : missing(failure).firstChild.textContent;
  return `${letter.transactionId} (${letter.queue} / ${letter.partition}): ${reason}`;
}
