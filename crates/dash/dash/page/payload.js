// Shows a message's payload and headers. A Kafka record is decoded, and its stored envelope is one click away.

import { read } from "./api.js";
import { h, show } from "./dom.js";
import { attempt, decode, field as decodeField } from "./envelope.js";
import { count, pretty } from "./format.js";
import { button, facts } from "./parts.js";
import { when } from "./time.js";

/** @typedef {import("./envelope.js").Field} Field */

const GLIMPSE_LENGTH = 200;
/** Laying out megabytes of text freezes the page, so the rest is shown on request. */
const BLOCK_LENGTH = 20_000;
/** The start of the year 10000. */
const MILLIS_END = 253_402_300_800_000n;
const ENCODINGS = { json: "JSON", text: "text", base64: "base64" };

/**
 * One line for a table.
 * @param {unknown} payload
 */
export function glimpse(payload) {
  const record = decode(payload);
  const line = record
    ? `${record.key ? `${brief(record.key)} → ` : ""}${brief(record.value)}`
    : JSON.stringify(payload);
  return h("code", { class: "glimpse" }, line.slice(0, GLIMPSE_LENGTH));
}

/**
 * The whole payload under a heading.
 * @param {unknown} payload
 */
export function payloadSection(payload) {
  const stored = block(attempt(() => pretty(payload)) ?? "The payload is nested too deeply to show.");
  const record = decode(payload);
  if (!record) return [h("h3", null, "Payload"), stored];
  const { key, value, headers, timestamp } = record;
  return [
    h("h3", null, "Kafka record"),
    h(
      "div",
      { class: "record" },
      facts([
        ["Key", whole(key)],
        ["Value", whole(value)],
        ...headers.map((header) => [["Header ", h("code", null, visible(header.name))], whole(header.value)]),
        timestamp !== undefined && ["Timestamp", time(timestamp)],
      ]),
      h("details", null, h("summary", null, "Stored envelope"), stored),
    ),
  ];
}

/**
 * A timer's payload as JSON or text, or in base64 if it is binary.
 * @param {string} base64
 */
export const encodedPayload = (base64) => whole(decodeField(base64) ?? null);

/** @param {string} text */
function block(text) {
  const shown = h("pre", { tabindex: "0" }, visible(text.slice(0, BLOCK_LENGTH)));
  if (text.length <= BLOCK_LENGTH) return shown;
  const expand = () => {
    show(shown, visible(text));
    shown.focus();
    note.remove();
  };
  const extent = `Showing ${count(BLOCK_LENGTH)} of ${count(text.length)} characters. `;
  const note = h("p", { class: "note" }, extent, button("Show all", expand, "quiet"));
  return [shown, note];
}

/**
 * The headers of a message under a heading, or nothing if it has none.
 * @param {Record<string, string> | undefined} headers
 */
export function headersSection(headers) {
  if (!headers) return [];
  const rows = Object.entries(headers).map(([name, value]) => [
    h("code", null, name),
    value ? visible(value) : h("em", null, "empty"),
  ]);
  return [h("h3", null, "Headers"), h("div", { class: "record" }, facts(rows))];
}

/** @param {Field} field */
function brief(field) {
  if (!field?.text) return field ? "(empty)" : "(null)";
  const text = field.text.slice(0, GLIMPSE_LENGTH);
  return field.encoding === "base64" ? `base64:${text}` : visible(text);
}

/** @param {Field} field */
function whole(field) {
  if (!field?.text) return h("em", null, field ? "empty" : "null");
  // JSON that is nested too deeply to format is shown as it was sent.
  const value = field.encoding === "json" ? read(field.text, true) : undefined;
  const formatted = value === undefined ? undefined : attempt(() => pretty(value));
  return [block(formatted ?? field.text), h("small", null, ENCODINGS[field.encoding])];
}

/**
 * Escapes the characters that are invisible or change the direction of text.
 * @param {string} text
 */
const visible = (text) =>
  text.replace(
    /(?![\n\r\t])[\p{Cc}\p{Bidi_Control}]/gu,
    (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );

/** @param {bigint} millis */
const time = (millis) =>
  millis >= 0n && millis < MILLIS_END ? when(new Date(Number(millis)).toISOString()) : `${millis} ms`;
