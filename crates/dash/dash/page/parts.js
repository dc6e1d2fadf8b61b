// What pages are made of.

import { Failure } from "./api.js";
import { h, show } from "./dom.js";
import { UNKNOWN } from "./format.js";

/** A page's heading with what can be done there. */
export const head = (title, about, ...actions) =>
  h(
    "div",
    { class: "head" },
    h("div", null, h("h1", { tabindex: "-1" }, title), about && h("p", { class: "about" }, about)),
    actions.length > 0 && h("div", { class: "actions" }, actions),
  );

export const button = (text, onclick, kind = "") => h("button", { type: "button", class: kind, onclick }, text);

/** A link to a page of ours; names become segments. */
export const link = (text, page, ...names) => h("a", { href: to(page, ...names) }, text);

export const to = (page, ...names) => `#/${[page, ...names.map(encodeURIComponent)].join("/")}`;

/** A figure with its name. */
export const figure = (name, value, about) =>
  h("div", { class: "figure" }, h("dt", null, name), h("dd", null, value, about && [" ", h("small", null, about)]));

export const figures = (...list) => h("dl", { class: "figures" }, list);

/** Names and values, one below the other. */
export const facts = (pairs) =>
  h(
    "dl",
    { class: "facts" },
    pairs.filter(Boolean).map(([name, value]) => [h("dt", null, name), h("dd", null, value ?? UNKNOWN)]),
  );

/** A state in a word, told by more than its colour. */
export const badge = (word, kind = "") => h("span", { class: `badge ${kind}` }, word);

/** A share of the largest, behind a number. */
export const bar = (text, part) =>
  h("span", { class: "bar", vars: { part: Number.isFinite(part) ? part.toFixed(3) : 0 } }, text);

/**
 * A table. A column is `{ title, cell, number, more, extra }`: numbers stand to the right, and where there is little room what is
 * `more` is left out. A column that is `extra` is shown only on a wide screen. `key` tells rows apart.
 */
export function table({ label, columns, rows, key, empty }) {
  if (rows.length === 0) return h("p", { class: "empty" }, empty);
  const of = ({ number, more, extra }) => [number && "number", more && "more", extra && "extra"].filter(Boolean).join(" ") || null;
  const titles = columns.map((column) => h("th", { scope: "col", class: of(column) }, column.title));
  const line = (row) =>
    h(
      "tr",
      { "data-key": key?.(row) },
      columns.map((column) => h("td", { class: of(column) }, column.cell(row))),
    );
  return h("table", { "aria-label": label }, h("thead", null, h("tr", null, titles)), h("tbody", null, rows.map(line)));
}

const ROLES = {
  401: "Not authenticated. Select “Token” in the menu and enter an access token.",
  403: ({ message, level }) => {
    if (/all tenants|operator/.test(message)) return "Permission denied: this requires an operator's token, which covers all tenants.";
    return message === "Insufficient permissions" ? `Permission denied: this requires the ${level} role.` : "Permission denied.";
  },
};

/** Why there is nothing to see, in words that say what is missing. */
export function missing(failure) {
  const known = ROLES[failure.status];
  const text = typeof known === "function" ? known(failure) : known;
  if (text) return h("p", { class: "missing" }, text, h("small", null, `Server response: ${failure.message}`));
  return h("p", { class: "missing" }, failure.message);
}

/** Shows what a watch has: the failure, the last data, or both. */
export function part(root, { data, failure }, draw) {
  const isGone = failure && [401, 403, 404, 501].includes(failure.status);
  root.classList.toggle("stale", Boolean(failure && data !== undefined && !isGone));
  show(root, failure && missing(failure), data !== undefined && !isGone && draw(data));
}

/** Shows what `ask()` comes to, once it is answered. */
export async function fill(root, ask, draw) {
  try {
    show(root, draw(await ask()));
  } catch (failure) {
    if (!(failure instanceof Failure)) throw failure;
    show(root, missing(failure));
  }
}

/** A section under a heading. */
export const section = (title, ...children) => h("section", null, title && h("h2", null, title), children);

/** Says what became of something, until it was read. */
export function say(text, kind = "") {
  const notice = h(
    "p",
    { class: `notice ${kind}` },
    text,
    button("Close", () => notice.remove(), "quiet"),
  );
  document.getElementById("notices").append(notice);
  if (kind !== "bad") setTimeout(() => notice.remove(), 12_000);
}
