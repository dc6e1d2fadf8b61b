// Pushing one message by hand, with what the broker says to it.

import { call, newId, read } from "./api.js";
import { typedQueue } from "./browse.js";
import { h } from "./dom.js";
import { count } from "./format.js";
import { area, field, form, open, text } from "./forms.js";
import { allMatches } from "./job.js";

const REFUSALS = new Map([
  ["backlog_full", "the backlog is at its cap"],
  ["quota_exceeded", "the tenant is at its quota"],
]);

/** Opens the form; `given` fills it, `pushed()` is called after each message that was stored. */
export function push(given = {}, pushed = () => {}) {
  const { queue = "", partition = "", payload = "{\n  \n}", headers = "" } = given;
  /** The values and the generated ID of a push that has had no response. A repetition uses that ID. */
  let unanswered;
  open(given.payload === undefined ? "Push message" : "Push a copy", (close) =>
    form({
      fields: [
        field("Queue", text("queue", queue, { required: true })),
        field(
          "Partition",
          text("partition", partition, { placeholder: "Default" }),
          "Messages in a partition are delivered in order. The first push creates the partition.",
        ),
        field(
          "Transaction ID",
          text("transactionId"),
          "Used for deduplication. Leave empty to generate one.",
        ),
        field(
          "Payload",
          area("payload", payload, { required: true }),
          "Any JSON value. It is stored exactly as entered.",
        ),
        field(
          "Headers",
          area("headers", headers, { rows: "2" }),
          'Optional. A JSON object with string values, such as {"type": "refund"}.',
        ),
      ],
      action: "Push",
      cancel: close,
      send: async (values) => {
        if (read(values.payload) === undefined) return h("p", { class: "missing" }, "The payload is not valid JSON.");
        const item = { queue: await typedQueue(values.queue) };
        if (values.headers.trim()) {
          item.headers = read(values.headers);
          if (item.headers === undefined) return h("p", { class: "missing" }, "The headers are not valid JSON.");
        }
        if (values.partition) item.partition = values.partition;
        const isRepeated = unanswered?.values === JSON.stringify(values);
        if (!isRepeated) unanswered = { values: JSON.stringify(values), id: newId() };
        item.transactionId = values.transactionId || unanswered.id;
        // The payload goes as text: a number of many digits would lose some on the way through a value.
        const body = `{"items":[${JSON.stringify(item).slice(0, -1)},"payload":${values.payload}}]}`;
        const earlier = isRepeated && !values.transactionId && (await stored(item));
        const [answer] = earlier || (await call("POST", "api/v1/push", { body }).catch(refusedItems));
        const mayBeSecond = isRepeated && (earlier === null || values.transactionId) && answer.status === "queued";
        unanswered = undefined;
        // Only this dialog has used a generated ID.
        if (answer.status === "duplicate" && !values.transactionId) answer.status = "queued";
        if (answer.status !== "error") pushed();
        const doubt = mayBeSecond && h("p", { class: "fair" }, "If this queue has no deduplication, the earlier attempt may have stored a copy.");
        return h("div", null, said(answer, values.partition || "Default"), doubt);
      },
    }),
  );
}

/** The response to a push that is already stored, because a queue without deduplication would store it again. Null if the token cannot read. */
async function stored({ queue, partition = "Default", transactionId }) {
  try {
    const [found] = await allMatches({ queue, partition, transactionId });
    return found && [{ status: "queued", offset: found.offset, transaction_id: transactionId }];
  } catch (failure) {
    if (failure.status === 403) return null;
    // The queue need not exist yet.
    if (failure.status === 404) return undefined;
    throw failure;
  }
}

/** A cap or a quota refuses a push with 429. Any other failure is thrown again. */
function refusedItems(failure) {
  if (failure.status !== 429 || !REFUSALS.has(failure.code)) throw failure;
  return [{ status: "error", code: failure.code, error: failure.message }];
}

function said(answer, partition) {
  if (REFUSALS.has(answer.code)) {
    const refusal = `Refused: ${REFUSALS.get(answer.code)}. The message was not stored.`;
    return h("p", { class: "missing" }, refusal, h("small", null, answer.error));
  }
  const id = h("small", null, `Transaction ID: ${answer.transaction_id}`);
  switch (answer.status) {
    case "queued":
      return h("p", { class: "good" }, `Stored in ${partition} at offset ${count(answer.offset)}.`, id);
    case "duplicate":
      return h(
        "p",
        { class: "fair" },
        `Duplicate: this transaction ID already exists in ${partition} at offset ${count(answer.offset)}. The message was not stored.`,
        id,
      );
    default:
      return h("p", { class: "missing" }, answer.error ?? "The push was rejected.", h("small", null, answer.code ?? ""));
  }
}
