// Forms and dialogs. Dialogs are the browser's own: it keeps the focus in them and gives it back.

import { Failure } from "./api.js";
import { h, show } from "./dom.js";
import { button, missing } from "./parts.js";

let next = 0;

/** A control with its label, and what else there is to say. */
export function field(label, control, hint) {
  const id = `field-${++next}`;
  control.id = id;
  if (hint) control.setAttribute("aria-describedby", `${id}-hint`);
  return h(
    "div",
    { class: "field" },
    h("label", { for: id }, label),
    control,
    hint && h("small", { id: `${id}-hint` }, hint),
  );
}

export const text = (name, value = "", more = {}) =>
  h("input", { name, value, autocomplete: "off", spellcheck: "false", ...more });

export const area = (name, value = "", more = {}) =>
  h("textarea", { name, rows: "8", autocomplete: "off", spellcheck: "false", ...more }, value);

/** A choice; options are `[value, text]`. */
export const choice = (name, options, value) =>
  h(
    "select",
    { name },
    options.map(([key, shown]) => h("option", { value: key, selected: key === value }, shown)),
  );

/** A control in a row of filters. */
export const label = (name, ...control) => h("label", null, name, control);

const oneLine = (text) => text.replace(/[\r\n]/g, "");

/** Whether a typed name is this one: nobody can type a line break. */
export const isTyped = (typed, name) => typed === oneLine(name);

/** What stands in a form. A name that was given keeps its line breaks, though its field cannot show them. */
export function values(form) {
  const found = Object.fromEntries(new FormData(form));
  for (const input of form.querySelectorAll("input[value]")) {
    const given = input.getAttribute("value");
    if (input.name in found && isTyped(input.value, given)) found[input.name] = given;
  }
  return found;
}

/** A name to type, with those that are there to choose from. */
export function known(name, value, more = {}) {
  const list = h("datalist", { id: `known-${++next}` });
  const input = text(name, value, { list: list.id, ...more });
  const fill = (names) =>
    show(
      list,
      names.slice(0, 200).map((each) => h("option", { value: each })),
    );
  return { input, list, fill };
}

/**
 * Opens a dialog. `fill(close)` answers what it holds. With `side` it stands beside the page, for things to look at.
 */
export function open(title, fill, { side = false } = {}) {
  const id = `dialog-${++next}`;
  const dialog = h("dialog", { "aria-labelledby": id, class: side ? "side" : null });
  const close = () => dialog.close();
  dialog.append(
    h("div", { class: "title" }, h("h2", { id }, title), button("Close", close, "quiet")),
    ...[fill(close)].flat(Infinity).filter(Boolean),
  );
  dialog.onclose = () => dialog.remove();
  document.body.append(dialog);
  dialog.showModal();
  return close;
}

/**
 * A form whose `send(values)` talks to the node. It answers what to show below the form, or nothing; what the node refuses
 * is shown there too. `note` stands beside the button.
 */
export function form({ fields, note, action, kind = "main", send, cancel }) {
  const verdict = h("div", { class: "verdict", role: "status" });
  const submit = h("button", { class: kind }, action);
  let isSending = false;
  let wasUnsure = false;
  const element = h(
    "form",
    null,
    fields,
    h("footer", null, note, h("div", { class: "actions" }, submit, cancel && button("Cancel", cancel)), verdict),
  );
  // The response can arrive between the two clicks of a double click.
  submit.onclick = (event) => {
    if (event.detail > 1) event.preventDefault();
  };
  element.onsubmit = async (event) => {
    event.preventDefault();
    // A disabled button would lose the focus.
    if (isSending) return;
    isSending = true;
    submit.ariaDisabled = "true";
    try {
      show(verdict, await send(values(element)));
    } catch (failure) {
      if (!(failure instanceof Failure)) throw failure;
      const isStale = wasUnsure && [404, 409].includes(failure.status);
      show(verdict, missing(failure), isStale && h("p", { class: "fair" }, "The earlier attempt has probably taken effect."));
      wasUnsure ||= failure.isUnsure;
    } finally {
      isSending = false;
      submit.ariaDisabled = "false";
    }
  };
  return element;
}

/** Asks before something that cannot be taken back. `send()` does it; the dialog closes when it is done. */
export const confirm = ({ title, about, action, fields = [], kind = "danger", send }) =>
  open(title, (close) => [
    [about].flat().map((line) => h("p", null, line)),
    form({
      fields,
      action,
      kind,
      cancel: close,
      send: async (values) => {
        await send(values);
        close();
      },
    }),
  ]);
