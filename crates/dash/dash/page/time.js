// Times are shown relative to now. The exact time, in the browser's time zone, is the tooltip.

import { h } from "./dom.js";
import { UNKNOWN, about, local } from "./format.js";
import { oldData } from "./watch.js";

const REFRESH_MS = 5000;

/** @param {number} seconds Negative in the future. */
function relative(seconds) {
  if (Math.abs(seconds) < 2) return "now";
  return seconds > 0 ? `${about(seconds)} ago` : `in ${about(-seconds)}`;
}

/**
 * The phrase that replaces each preposition and its time, given the seconds since that time.
 * @type {Record<string, (seconds: number) => string>}
 */
const PHRASES = {
  at: relative,
  since: (seconds) => `for ${about(Math.max(1, seconds))}`,
  until: (seconds) => (seconds < -1 ? `for another ${about(-seconds)}` : `until ${relative(seconds)}`),
  for: (seconds) => (seconds < -1 ? `for ${about(-seconds)} from now` : `for ${relative(seconds)}`),
};

/**
 * A job that ran when its data was loaded may have ended since, so the clock stops while data is old.
 * @param {string} time
 * @param {string} preposition
 */
function phrase(time, preposition) {
  const at = Date.parse(time);
  const stoppedAt = oldData()?.loadedAt;
  // A time that has passed since then comes from a part of the page that is still refreshed.
  const isNewer = stoppedAt !== undefined && at > stoppedAt && at <= Date.now();
  const now = stoppedAt === undefined || isNewer ? Date.now() : stoppedAt;
  return PHRASES[preposition](Math.round((now - at) / 1000));
}

/** @type {(time: string, preposition: string) => HTMLElement} */
const element = (time, preposition) =>
  h("time", { datetime: time, title: local(time), "data-preposition": preposition }, phrase(time, preposition));

/**
 * A time such as "5 min ago" or "in 2 h".
 * @param {string | null | undefined} time RFC 3339.
 */
export const when = (time) => (time ? element(time, "at") : UNKNOWN);

/**
 * The same with the exact time below it, for a time that people plan by.
 * @param {string} time
 */
export const due = (time) => [when(time), h("small", null, local(time, { seconds: true }))];

const TIME_IN_SENTENCE = /\b(at|since|until|for) (\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z)/;
const QUOTED_ERROR = /\berror(?: of ".*?")?: /i;

/**
 * A sentence of the broker, with its times made relative. A consumer's error at its end is not changed.
 * @param {string} text
 * @returns {(string | HTMLElement)[]}
 */
export function withTimes(text) {
  const errorStart = QUOTED_ERROR.exec(text)?.index ?? text.length;
  const [first, ...rest] = text.slice(0, errorStart).split(TIME_IN_SENTENCE);
  /** @type {(string | HTMLElement)[]} */
  const parts = [first];
  for (let at = 0; at < rest.length; at += 3) {
    const [preposition, time, after] = rest.slice(at, at + 3);
    parts.push(Number.isNaN(Date.parse(time)) ? `${preposition} ${time}` : element(time, preposition), after);
  }
  return [...parts, text.slice(errorStart)].filter(Boolean);
}

/** Keeps the times current between loads, except within an element that has `data-snapshot`. */
export function refreshTimes() {
  setInterval(() => {
    for (const time of document.querySelectorAll("time")) {
      if (time.closest("[data-snapshot]")) continue;
      const { preposition } = time.dataset;
      const text = preposition && phrase(time.dateTime, preposition);
      if (text && text !== time.textContent) time.textContent = text;
    }
  }, REFRESH_MS);
}
