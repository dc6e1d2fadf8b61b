// The options of a queue, as the node declares them, and an editor that sends only what was changed.

import { call, get, segment } from "./api.js";
import { h, show } from "./dom.js";
import { span } from "./format.js";
import { choice, field, form, open, text } from "./forms.js";
import { button, say } from "./parts.js";

const [SECONDS, NUMBER, FACTOR, SWITCH, TEXT] = ["seconds", "number", "factor", "switch", "text"];
const KINDS = { integer: NUMBER, number: FACTOR, boolean: SWITCH, string: TEXT };

/** The options of the form, in order. `usual` is the default of the preset `none`, or null if that depends on the queue or the node. */
let all = [];

/** Reads the table of options from the node's OpenAPI document, once. Wait for it before calling the other functions. */
export async function loadOptions(signal) {
  if (all.length > 0) return;
  const { components } = await get("api/v1/openapi.json", { signal });
  all = Object.entries(components.schemas.QueueOptionsRequest.properties)
    .filter(([, schema]) => schema["x-section"])
    .sort(([, a], [, b]) => a["x-position"] - b["x-position"])
    .map(([name, schema]) => ({
      name,
      label: schema.title,
      section: schema["x-section"],
      kind: schema["x-unit"] === SECONDS ? SECONDS : KINDS[schema.type[0]],
      usual: schema["x-default"] ?? null,
      recommended: schema["x-recommended"],
      names: schema.enum?.filter(Boolean),
      hint: [
        schema.description.replaceAll("`", ""),
        schema["x-unit"] && `In ${schema["x-unit"]}.`,
        schema.maximum !== undefined && `From ${schema.minimum} to ${schema.maximum}.`,
      ]
        .filter(Boolean)
        .join(" "),
    }));
}

/** What differs from the defaults, as names and values for people. */
export function notable(options) {
  const differ = all.filter(({ name, usual }) => usual !== null && options[name] !== usual);
  return differ.map(({ name, label, kind }) => [label, said(options[name], kind)]);
}

function said(value, kind) {
  if (kind === SWITCH) return value ? "yes" : "no";
  return kind === SECONDS ? span(value) : String(value);
}

/** Opens the editor; `current` has the options and the labels as they are, `changed()` is called when they are others. */
export function edit(queue, current, changed) {
  const controls = all.map((option) => control(option, current));
  const preview = h("output", { class: "preview" });
  const wanted = () =>
    Object.fromEntries(
      controls.filter((each) => each.wanted() !== undefined).map((each) => [each.name, each.wanted()]),
    );
  const draw = () => {
    const changes = wanted();
    show(preview, Object.keys(changes).length > 0 ? `Changes: ${JSON.stringify(changes)}` : "No changes.");
  };
  for (const each of controls) each.onchange = draw;
  const groups = [...new Set(all.map(({ section }) => section))].map((title) =>
    h(
      "fieldset",
      null,
      h("legend", null, title),
      controls.filter((each) => each.section === title).map((each) => each.element),
    ),
  );
  draw();
  open(
    `Options for ${queue}`,
    (close) =>
      form({
        fields: groups,
        note: preview,
        action: "Save",
        cancel: close,
        send: async () => {
          const options = wanted();
          if (Object.keys(options).length === 0)
            return h("p", { class: "fair" }, "There are no changes to save.");
          // The same request would create a queue that has been deleted meanwhile.
          await get(`api/v1/limits/${segment(queue)}`);
          await call("POST", "api/v1/configure", { body: { queue, options } });
          close();
          say(`Saved the options for ${queue}.`);
          changed();
          return undefined;
        },
      }),
    { side: true },
  );
}

/** One option: `wanted()` is its new value, null for the default, undefined when it is as it was. */
function control({ name, label, section, kind, usual, recommended, names, hint }, current) {
  const before = current[name] ?? "";
  const is = { [SWITCH]: { type: "checkbox", checked: before === true }, [TEXT]: {} }[kind] ?? {
    type: "number",
    min: "0",
    step: kind === FACTOR ? "any" : "1",
    required: usual !== null,
  };
  const input = names
    ? choice(name, names.map((each) => [each, each]), before)
    : text(name, kind === SWITCH ? "on" : String(before), is);
  let isReset = false;
  const own = { name, section, onchange: () => {} };
  input.oninput = () => {
    isReset = false;
    own.onchange();
  };
  const reset = button(
    "Reset",
    () => {
      isReset = true;
      if (kind === SWITCH) input.checked = usual;
      else input.value = (current.preset === "recommended" ? recommended : undefined) ?? usual ?? "";
      own.onchange();
    },
    "quiet",
  );
  reset.setAttribute("aria-label", `${label}: reset to default`);
  own.wanted = () => {
    if (isReset) return null;
    const value = { [SWITCH]: () => input.checked, [TEXT]: () => input.value }[kind]?.() ?? Number(input.value);
    return value === before ? undefined : value;
  };
  own.element = h("div", { class: "option" }, field(label, input, hint), reset);
  return own;
}
