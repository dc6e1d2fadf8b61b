// The options of a queue: what they mean, and an editor that sends only what was changed.

import { call } from "./api.js";
import { h, show } from "./dom.js";
import { span } from "./format.js";
import { field, form, open, text } from "./forms.js";
import { button, say } from "./parts.js";

const [SECONDS, NUMBER, FACTOR, SWITCH, TEXT] = ["seconds", "number", "factor", "switch", "text"];

/** By area: name on the wire, name for people, kind, default, what it does. */
const OPTIONS = [
  [
    "Delivery",
    [
      ["leaseTime", "Lease", SECONDS, 300, "How long a pop holds its messages."],
      [
        "retryLimit",
        "Retries",
        NUMBER,
        3,
        "Failed acknowledgments that bring a message back before the next one gives up on it.",
      ],
      ["retryDelay", "Retry delay", NUMBER, null, "Milliseconds before a failed message is redelivered."],
      ["retryBackoff", "Backoff multiplier", FACTOR, 1, "Each retry waits this many times longer: 1 to 100."],
      ["retryDelayMax", "Longest retry delay", NUMBER, 0, "In milliseconds; 0 means one hour."],
      ["retryJitter", "Jitter", FACTOR, 0, "Each delay is shortened at random by up to this share: 0 to 1."],
      ["maxDeliveries", "Delivery limit", NUMBER, 0, "Dead-letters a message after this many deliveries; 0 is off."],
      [
        "deadLetterQueue",
        "Keep dead letters",
        SWITCH,
        true,
        "What is given up on is kept when this or the next is on, else it is dropped.",
      ],
      ["dlqAfterMaxRetries", "Keep dead letters after the last retry", SWITCH, true, ""],
      [
        "dedupWindowSeconds",
        "Duplicates are known for",
        SECONDS,
        3600,
        "How long a transactionId is remembered; 0 is off.",
      ],
      ["delayedProcessing", "Delay", SECONDS, 0, "A message is delivered this long after its push."],
      ["windowBuffer", "Batching window", SECONDS, 0, "Messages accumulate this long after the oldest one."],
    ],
  ],
  [
    "Retention",
    [
      ["retentionEnabled", "Remove old messages", SWITCH, false, "The switch for the next two."],
      ["retentionSeconds", "Any, after", SECONDS, 0, "Removed whether they were read or not; 0 is never."],
      ["completedRetentionSeconds", "Those that all groups have read, after", SECONDS, 0, "0 is never."],
      ["maxWaitTimeSeconds", "Whatever the switch says, after", SECONDS, 0, "0 is never."],
      ["retentionSinkHold", "Held for", TEXT, "", "With a name here nothing younger than the next value is removed."],
      ["retentionSinkHoldMaxSeconds", "Held for at most", SECONDS, 604800, ""],
    ],
  ],
  [
    "Labels and storage",
    [
      ["namespace", "Namespace", TEXT, null, "Consumers may ask for all queues of a namespace or task."],
      ["task", "Task", TEXT, null, ""],
      ["encryptionEnabled", "Encrypt payloads on the disk", SWITCH, false, "Needs a node that has a key."],
    ],
  ],
];

const ALL = OPTIONS.flatMap(([, options]) => options);

/** What differs from the defaults, as names and values for people. */
export function notable(options) {
  const differ = ALL.filter(([name, , , usual]) => usual !== null && options[name] !== usual);
  return differ.map(([name, label, kind]) => [label, said(options[name], kind)]);
}

function said(value, kind) {
  if (kind === SWITCH) return value ? "yes" : "no";
  return kind === SECONDS ? span(value) : String(value);
}

/** Opens the editor; `current` has the options and the labels as they are, `changed()` is called when they are others. */
export function edit(queue, current, changed) {
  const controls = ALL.map((option) => control(option, current));
  const preview = h("output", { class: "preview" });
  const wanted = () =>
    Object.fromEntries(
      controls.filter((each) => each.wanted() !== undefined).map((each) => [each.name, each.wanted()]),
    );
  const draw = () => {
    const changes = wanted();
    show(preview, Object.keys(changes).length > 0 ? `Will send ${JSON.stringify(changes)}` : "Nothing is changed yet.");
  };
  for (const each of controls) each.onchange = draw;
  const groups = OPTIONS.map(([title, options]) =>
    h(
      "fieldset",
      null,
      h("legend", null, title),
      options.map(([name]) => controls.find((each) => each.name === name).element),
    ),
  );
  draw();
  open(
    `Options of ${queue}`,
    (close) =>
      form({
        fields: groups,
        note: preview,
        action: "Save",
        cancel: close,
        send: async () => {
          const options = wanted();
          if (Object.keys(options).length === 0)
            return h("p", { class: "fair" }, "Nothing was changed, nothing was sent.");
          await call("POST", "api/v1/configure", { body: { queue, options } });
          close();
          say(`The options of ${queue} are saved.`);
          changed();
          return undefined;
        },
      }),
    { side: true },
  );
}

/** One option: `wanted()` is its new value, null for the default, undefined when it is as it was. */
function control([name, label, kind, usual, hint], current) {
  const before = current[name] ?? "";
  const is = { [SWITCH]: { type: "checkbox", checked: before === true }, [TEXT]: {} }[kind] ?? {
    type: "number",
    min: "0",
    step: kind === FACTOR ? "any" : "1",
    required: usual !== null,
  };
  const input = text(name, kind === SWITCH ? "on" : String(before), is);
  let isReset = false;
  const own = { name, onchange: () => {} };
  input.oninput = () => {
    isReset = false;
    own.onchange();
  };
  const reset = button(
    "Default",
    () => {
      isReset = true;
      if (kind === SWITCH) input.checked = usual;
      else input.value = usual ?? "";
      own.onchange();
    },
    "quiet",
  );
  reset.setAttribute("aria-label", `${label}: back to the default`);
  own.wanted = () => {
    if (isReset) return null;
    const value = { [SWITCH]: () => input.checked, [TEXT]: () => input.value }[kind]?.() ?? Number(input.value);
    return value === before ? undefined : value;
  };
  const explained = [hint, kind === SECONDS && "In seconds."].filter(Boolean).join(" ");
  own.element = h("div", { class: "option" }, field(label, input, explained), reset);
  return own;
}
