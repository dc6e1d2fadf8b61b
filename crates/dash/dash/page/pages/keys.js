// Keys and their values, to look through. A key never stands in an address: it may be somebody's name.

import { call, get } from "../api.js";
import { pages } from "../browse.js";
import { h } from "../dom.js";
import { bytes, count, pretty } from "../format.js";
import { known, label, open as dialog, text } from "../forms.js";
import { bar, facts, head, part, section, table } from "../parts.js";
import { when } from "../time.js";
import { watch } from "../watch.js";

export const title = () => "Key/value";

const LIMIT = 100;

export function open(root, _, life) {
  const spaces = h("div");
  const namespace = known("namespace", "", { required: true });
  const prefix = text("prefix", "", { placeholder: "All KV keys" });
  const filters = h(
    "form",
    { class: "filters" },
    label("Namespace", namespace.input, namespace.list),
    label("KV key prefix", prefix),
    h("button", { class: "main" }, "Search"),
  );
  // A refresh must not use what is still being typed.
  let asked;
  const load = async (after, signal) => {
    const body = { ...asked, after, limit: LIMIT, includeExpired: true };
    const answer = await call("POST", "api/v1/resources/kv/list", { body, signal, exact: true });
    return { rows: answer.rows, next: answer.nextAfter ?? undefined };
  };
  const list = pages(life, load, (rows) => keys(rows, asked.namespace));
  const keysPart = section("KV keys", filters, list.element);
  list.element.hidden = true;
  const choose = () => {
    asked = { namespace: namespace.input.value, prefix: prefix.value };
    list.element.hidden = false;
    list.again();
  };
  filters.onsubmit = (event) => {
    event.preventDefault();
    choose();
  };
  root.append(
    head("Key/value", "A read-only view of the key/value store."),
    section("Namespaces", spaces),
    keysPart,
  );
  const pick = (name) => {
    namespace.input.value = name;
    prefix.value = "";
    choose();
    prefix.focus();
  };
  watch(
    life,
    (signal) => get("api/v1/resources/kv/namespaces", { signal }),
    (state) => {
      if (state.data) namespace.fill(state.data.namespaces.map((each) => each.namespace));
      part(spaces, state, ({ namespaces }) => spacesOf(namespaces, pick));
    },
  );
}

function spacesOf(rows, pick) {
  const most = Math.max(...rows.map((row) => row.keys));
  return table({
    label: "Namespaces",
    rows,
    key: (row) => row.namespace,
    empty: "No KV keys yet.",
    columns: [
      {
        title: "Namespace",
        cell: (row) =>
          h("button", { type: "button", class: "link", onclick: () => pick(row.namespace) }, row.namespace),
      },
      { title: "KV keys", number: true, cell: (row) => bar(count(row.keys), row.keys / most) },
    ],
  });
}

const keys = (rows, namespace) =>
  table({
    label: "KV keys",
    rows,
    key: (row) => row.key,
    empty: "No KV keys found.",
    columns: [
      {
        title: "KV key",
        cell: (row) => h("button", { type: "button", class: "link", onclick: () => inspect(row, namespace) }, row.key),
      },
      { title: "Value", cell: (row) => h("code", { class: "glimpse" }, JSON.stringify(row.value).slice(0, 200)) },
      { title: "Updated", more: true, cell: (row) => when(row.updatedAt) },
      { title: "Expires", more: true, cell: (row) => (row.expiresAt ? when(row.expiresAt) : "never") },
    ],
  });

function inspect(row, namespace) {
  const value = pretty(row.value);
  dialog(
    row.key,
    () => [
      h("h3", null, "Value"),
      h("pre", { tabindex: "0" }, value),
      facts([
        ["Namespace", namespace],
        ["Size", bytes(new TextEncoder().encode(JSON.stringify(row.value)).length)],
        ["Version", String(row.version)],
        ["Updated", when(row.updatedAt)],
        ["Expires", row.expiresAt ? when(row.expiresAt) : "never"],
      ]),
    ],
    { side: true },
  );
}
