// Decodes the JSON envelope that stores a Kafka record, by the rules of `queen_kafka_wire::envelope`.

/**
 * @typedef {{ encoding: "json" | "text" | "base64", text: string } | null} Field A key, a value or a header value.
 *
 * @typedef {object} KafkaRecord
 * @property {Field} key
 * @property {Field} value
 * @property {{ name: string, value: Field }[]} headers
 * @property {bigint | undefined} timestamp The producer's time in milliseconds.
 */

const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/**
 * The record in a payload, or undefined if the payload is not an envelope.
 * @param {any} payload
 * @returns {KafkaRecord | undefined}
 */
export function decode(payload) {
  if (!hasOnly(payload, ["k", "v", "h", "t"])) return undefined;
  const { k, v, h = [], t } = payload;
  if (!Array.isArray(h) || !(t === undefined || isInt64(t))) return undefined;
  const [key, value] = [field(k), field(v)];
  if (key === undefined || value === undefined) return undefined;
  if (t === undefined && payload.h === undefined && isWord(k, key) && isWord(v, value)) return undefined;
  const headers = [];
  for (const header of h) {
    const decoded = hasOnly(header, ["k", "v"]) && typeof header.k === "string" ? field(header.v) : undefined;
    if (decoded === undefined) return undefined;
    headers.push({ name: header.k, value: decoded });
  }
  return { key, value, headers, timestamp: t === undefined ? undefined : BigInt(JSON.stringify(t)) };
}

/**
 * Whether a string is more likely a word, a number or a hash that happens to be valid base64.
 * @param {string | null} word
 * @param {Field} decoded
 */
function isWord(word, decoded) {
  if (word === null || decoded === null || /^[a-z]{0,64}$/.test(word)) return true;
  const isText = decoded.encoding !== "base64" && !/\p{Cc}/u.test(decoded.text);
  return !isText && /^([a-zA-Z\d]{0,16}|[a-z\d]{0,64}|[A-Z\d]{0,64})$/.test(word);
}

/** @type {(value: unknown, names: string[]) => boolean} */
const hasOnly = (value, names) =>
  typeof value === "object" && value !== null && Object.keys(value).every((name) => names.includes(name));

/** @param {unknown} value A number, or raw JSON if a number would lose digits. */
function isInt64(value) {
  const digits = JSON.stringify(value);
  return /^-?\d{1,19}$/.test(digits) && BigInt.asIntN(64, BigInt(digits)) === BigInt(digits);
}

/**
 * @param {unknown} encoded
 * @returns {Field | undefined} Undefined unless `encoded` is null or padded standard base64.
 */
export function field(encoded) {
  if (encoded === null) return null;
  if (typeof encoded !== "string") return undefined;
  const binary = attempt(() => atob(encoded));
  // `atob` also accepts white space and missing padding.
  if (binary === undefined || btoa(binary) !== encoded) return undefined;
  const bytes = new Uint8Array(binary.length).map((_, at) => binary.charCodeAt(at));
  const text = attempt(() => utf8.decode(bytes));
  if (text === undefined) return { encoding: "base64", text: encoded };
  return { encoding: attempt(() => JSON.parse(text)) === undefined ? "text" : "json", text };
}

/**
 * The result of a parser, or undefined if it rejects its input.
 * @template T
 * @param {() => T} parse
 */
export function attempt(parse) {
  try {
    return parse();
  } catch {
    return undefined;
  }
}
