// Values as people read them. What is not known is a dash, never zero.

export const UNKNOWN = "–";

const isKnown = (value) => value !== null && value !== undefined && !Number.isNaN(value);
const whole = new Intl.NumberFormat("en");
const compact = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 1 });

/** A number of things. */
export const count = (value) => (isKnown(value) ? whole.format(value) : UNKNOWN);

/** The same where there is little room. */
export const short = (value) => (isKnown(value) ? compact.format(value) : UNKNOWN);

/** A number with its noun: `1 message`, `2 messages`. */
export const of = (value, one, many = `${one}s`) => `${count(value)} ${value === 1 ? one : many}`;

/** A part from 0 to 1. */
export const percent = (part) => (isKnown(part) ? `${(part * 100).toFixed(1)}%` : UNKNOWN);

/** Things a second. */
export function rate(value) {
  if (!isKnown(value)) return UNKNOWN;
  return value < 10 && value % 1 !== 0 ? value.toFixed(1) : short(Math.round(value));
}

export function bytes(value) {
  if (!isKnown(value)) return UNKNOWN;
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let unit = 0;
  while (value >= 1024 && unit < units.length - 1) {
    value /= 1024;
    unit += 1;
  }
  return `${unit > 0 && value < 10 ? value.toFixed(1) : Math.round(value)} ${units[unit]}`;
}

/** A time that passed, in its largest unit and the one below it where that says something. */
export function span(seconds) {
  if (!isKnown(seconds)) return UNKNOWN;
  if (seconds < 1 && seconds > 0) return fraction(seconds);
  const units = [
    ["d", 86400],
    ["h", 3600],
    ["min", 60],
    ["s", 1],
  ];
  const at = units.findIndex(([, size]) => seconds >= size);
  if (at < 0) return "0 s";
  const [name, size] = units[at];
  const first = Math.floor(seconds / size);
  const [below, part] = units[at + 1] ?? [];
  const second = part && first < 10 ? Math.floor((seconds % size) / part) : 0;
  return second > 0 ? `${first} ${name} ${second} ${below}` : `${first} ${name}`;
}

function fraction(seconds) {
  if (seconds < 0.0001) return `${Math.ceil(seconds * 1e6)} µs`;
  return `${seconds < 0.01 ? (seconds * 1000).toFixed(1) : Math.round(seconds * 1000)} ms`;
}

/** The same without the smaller unit, unless that could be over a fifth of the time. */
export function about(seconds) {
  const [number, unit] = span(seconds).split(" ");
  return Number(number) >= 4 ? `${number} ${unit}` : span(seconds);
}

const clock = new Intl.DateTimeFormat("sv", {
  year: "numeric",
  month: "2-digit",
  day: "2-digit",
  hour: "2-digit",
  minute: "2-digit",
  second: "2-digit",
  fractionalSecondDigits: 3,
});
const zone = new Intl.DateTimeFormat("en", { timeZoneName: "short" });

/** An exact time in the browser's time zone, with the name of that zone. With `seconds` it has no milliseconds. */
export function local(text, { seconds = false } = {}) {
  if (!text) return UNKNOWN;
  const at = new Date(text);
  const name = zone.formatToParts(at).find((part) => part.type === "timeZoneName")?.value ?? "";
  const [whole, milliseconds] = clock.format(at).split(/[,.]/);
  return `${seconds ? whole : `${whole}.${milliseconds}`} ${name}`;
}

/** A group's name; consuming without one is called queue mode. */
export const QUEUE_MODE = "__QUEUE_MODE__";
export const group = (name) => (name === QUEUE_MODE ? "queue mode" : name);

const TRACEBACK = "Traceback (most recent call last):";
const PYTHON_FRAME = '  File "';
const JAVASCRIPT_FRAME = "    at ";
/** The lines with which Python, Go and Rust begin a stack that follows the message. */
const STACK_STARTS = [TRACEBACK, PYTHON_FRAME, "goroutine ", "[signal ", "stack backtrace:", "note: run with `RUST_BACKTRACE"];

/**
 * An error's class and message, without its stack. The broker groups the top errors by the same rule (`error_summary`).
 * @param {string} error
 */
export function errorSummary(error) {
  // `queen work` writes how the command ended, a colon, and the end of its standard error.
  const [, end, output] = /^(the command .*?): (.*)$/s.exec(error) ?? [];
  if (end) return `${end}: ${pythonException(output) ?? lastMessage(output) ?? output}`;
  if (error.trimStart().startsWith(TRACEBACK)) return pythonException(error) ?? error;
  // JavaScript has causes between its frames.
  return beforeStack(error).filter((line) => !line.startsWith(JAVASCRIPT_FRAME)).join("\n");
}

const isMessage = (/** @type {string} */ line) => /^\S/.test(line) && /\p{Alphabetic}/u.test(line);

/** The text after the last frame. Of chained exceptions, the last was raised. */
function pythonException(/** @type {string} */ text) {
  const lines = text.split("\n");
  const lastFrame = lines.findLastIndex((line) => line.startsWith(PYTHON_FRAME));
  const start = lines.findIndex((line, at) => at > lastFrame && isMessage(line));
  return lastFrame < 0 || start < 0 ? undefined : lines.slice(start).join("\n").trim();
}

/** The last line before any stack. The lines before it are usually the program's log. */
const lastMessage = (/** @type {string} */ output) => beforeStack(output.split(`\n${JAVASCRIPT_FRAME}`)[0]).findLast(isMessage);

/** The first line is always kept. */
function beforeStack(/** @type {string} */ text) {
  const lines = text.split("\n");
  const stack = lines.findIndex((line, at) => at > 0 && STACK_STARTS.some((start) => line.startsWith(start)));
  return stack < 0 ? lines : lines.slice(0, stack);
}

/** JSON for people. */
export const pretty = (value) => JSON.stringify(value, null, 2) ?? UNKNOWN;
