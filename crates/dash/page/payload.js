// Shows a message's payload and headers. A Kafka record is decoded, and its stored envelope is one click away.

import { read } from "./api.js";
import { h } from "./dom.js";
import { attempt, decode } from "./envelope.js";
import { pretty } from "./format.js";
import { facts, moment } from "./parts.js";

/** @typedef {import("./envelope.js").Field} Field */

const GLIMPSE_LENGTH = 200;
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
  const stored = h("pre", { tabindex: "0" }, pretty(payload));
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
  return [h("pre", { tabindex: "0" }, visible(formatted ?? field.text)), h("small", null, ENCODINGS[field.encoding])];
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
  millis >= 0n && millis < MILLIS_END ? moment(new Date(Number(millis)).toISOString()) : `${millis} ms`;
