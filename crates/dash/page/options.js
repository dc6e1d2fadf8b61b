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
      ["leaseTime", "Lease time", SECONDS, 300, "How long a consumer has to ack a message before it is redelivered."],
      [
        "retryLimit",
        "Retry limit",
        NUMBER,
        3,
        "Retries after failed acks. The next failure dead-letters the message.",
      ],
      ["retryDelay", "Retry delay", NUMBER, null, "Milliseconds before a failed message is redelivered."],
      ["retryBackoff", "Backoff multiplier", FACTOR, 1, "Each retry waits this many times longer: 1 to 100."],
      ["retryDelayMax", "Maximum retry delay", NUMBER, 0, "In milliseconds; 0 means one hour."],
      ["retryJitter", "Jitter", FACTOR, 0, "Each delay is shortened at random by up to this fraction: 0 to 1."],
      ["maxDeliveries", "Delivery limit", NUMBER, 0, "Dead-letters a message after this many deliveries; 0 disables."],
      [
        "deadLetterQueue",
        "Dead-letter queue",
        SWITCH,
        true,
        "Failed messages are dropped if both this option and the next are off.",
      ],
      ["dlqAfterMaxRetries", "Dead-letter after the last retry", SWITCH, true, ""],
      [
        "dedupWindowSeconds",
        "Deduplication window",
        SECONDS,
        3600,
        "How long a partition rejects a repeated transaction ID; 0 disables.",
      ],
      ["delayedProcessing", "Delivery delay", SECONDS, 0, "Minimum time between push and delivery."],
      ["windowBuffer", "Batching window", SECONDS, 0, "Delivery waits until the oldest pending message is this old."],
    ],
  ],
  [
    "Retention",
    [
      ["retentionEnabled", "Enable retention", SWITCH, false, "Required for the next two options."],
      ["retentionSeconds", "Delete all messages after", SECONDS, 0, "Includes unconsumed messages; 0 disables."],
      [
        "completedRetentionSeconds",
        "Delete completed messages after",
        SECONDS,
        0,
        "Age at which messages that every group has consumed are deleted; 0 disables.",
      ],
      [
        "maxWaitTimeSeconds",
        "Maximum message age",
        SECONDS,
        0,
        "Deletes older messages, consumed or not, even if retention is disabled; 0 disables.",
      ],
      ["retentionSinkHold", "Retention hold", TEXT, "", "Set a sink name to keep messages for the hold period."],
      ["retentionSinkHoldMaxSeconds", "Retention hold period", SECONDS, 604800, "Does not override the maximum age."],
    ],
  ],
  [
    "Labels and storage",
    [
      ["namespace", "Namespace", TEXT, null, "Consumers can pop from all queues in a namespace or task."],
      ["task", "Task", TEXT, null, ""],
      ["encryptionEnabled", "Encrypt payloads at rest", SWITCH, false, "Requires an encryption key on the node."],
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
    show(preview, Object.keys(changes).length > 0 ? `Changes: ${JSON.stringify(changes)}` : "No changes.");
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
    "Reset",
    () => {
      isReset = true;
      if (kind === SWITCH) input.checked = usual;
      else input.value = usual ?? "";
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
  const explained = [hint, kind === SECONDS && "In seconds."].filter(Boolean).join(" ");
  own.element = h("div", { class: "option" }, field(label, input, explained), reset);
  return own;
}
