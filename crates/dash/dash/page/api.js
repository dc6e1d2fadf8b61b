// Calls to the node that served this page.

const TOKEN = "queen.token";
/** A read is given up after this time. A write is not, because it may still take effect. */
const READ_TIMEOUT_MS = 40_000;
const PROBE_TIMEOUT_MS = 10_000;
/** Browsers open six connections to a host. One stays free, so that slow reads do not hold up the probe. */
const READS_AT_ONCE = 5;

const UNKNOWN_OUTCOME = "The outcome is unknown: the action may have taken effect.";
/** A write can have taken effect in spite of these. The statuses are those of a proxy. */
const UNSURE = { statuses: [502, 504], codes: ["outcome_unknown", "timeout"] };

/** A call that has failed: `status` is 0 when there was no response. With `isUnsure`, it may have taken effect. */
export class Failure extends Error {
  constructor(status, text, { code, level, body, isUnsure = false } = {}) {
    super(isUnsure ? `${text.replace(/\.?$/, ".")} ${UNKNOWN_OUTCOME}` : text);
    Object.assign(this, { status, code, level, body, isUnsure });
  }
}

/** An ID for the action of a dialog. `randomUUID` is missing over plain HTTP. */
export const newId = () => Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, "0")).join("");

export const token = {
  get: () => sessionStorage.getItem(TOKEN) ?? "",
  set: (text) => (text ? sessionStorage.setItem(TOKEN, text) : sessionStorage.removeItem(TOKEN)),
};

/** A pasted token, without its scheme and without the line breaks of a terminal or an email. */
export function pastedToken(text) {
  const bare = text.trim().replace(/^Bearer\s+/i, "").replace(/\s/g, "");
  const [invalid] = /[^!-~]/u.exec(bare) ?? [];
  if (invalid) throw new Failure(0, `The token contains the invalid character “${invalid}”. Copy it again.`);
  return bare;
}

let reading = 0;
const waitingReads = [];

/** Calls `send` once fewer than `READS_AT_ONCE` reads are under way. */
async function inTurn(send) {
  if (reading < READS_AT_ONCE) reading += 1;
  else await new Promise((start) => waitingReads.push(start));
  try {
    return await send();
  } finally {
    const start = waitingReads.shift();
    if (start) start();
    else reading -= 1;
  }
}

/**
 * Asks for JSON. `body` is a value, or a text that is JSON already. With `exact` numbers that JavaScript would round keep
 * their digits. `accept` names failures whose body is an answer too. With `raw` the answer is its text. Without `warns` the
 * node's warning is not shown. `isProbe` marks the read that tells whether the node responds.
 */
export async function call(method, path, { body, signal, exact = false, accept = [], raw = false, warns = true, isProbe = false } = {}) {
  const headers = {};
  if (token.get()) headers.authorization = `Bearer ${token.get()}`;
  if (body !== undefined) headers["content-type"] = "application/json";
  const sent = typeof body === "string" || body === undefined ? body : JSON.stringify(body);
  const isRead = method === "GET" || READS_BY_POST.includes(path);
  const isWrite = !isRead && !body?.dryRun && !path.includes("dryRun=true");
  let answer, text;
  const send = async () => {
    const timeout = isRead && AbortSignal.timeout(isProbe ? PROBE_TIMEOUT_MS : READ_TIMEOUT_MS);
    const ended = AbortSignal.any([signal, timeout].filter(Boolean));
    answer = await fetch(new URL(path, document.baseURI), { method, headers, body: sent, signal: ended, cache: "no-store" });
    text = await answer.text();
  };
  try {
    await (isRead && !isProbe ? inTurn(send) : send());
  } catch (error) {
    if (signal?.aborted) throw error;
    throw new Failure(0, isWrite ? "No response has arrived." : "The node is not responding.", { isUnsure: isWrite });
  }
  const warning = answer.headers.get("queen-warning");
  if (warning && warns) document.dispatchEvent(new CustomEvent("queen-warning", { detail: { warning, method } }));
  if (raw && answer.ok) return text;
  const value = read(text, exact);
  if (answer.ok || accept.includes(answer.status)) return value ?? text;
  const said = value?.detail ?? value?.error ?? (text.slice(0, 300) || answer.statusText);
  const code = value?.code ?? value?.reason;
  throw new Failure(answer.status, said, {
    code,
    isUnsure: isWrite && (UNSURE.statuses.includes(answer.status) || UNSURE.codes.includes(code)),
    level: level(method, path),
    body: value,
  });
}

export const get = (path, options) => call("GET", path, options);

/** JSON as a value; nothing for another text. */
export function read(text, exact = false) {
  try {
    return JSON.parse(text, exact ? keepDigits : undefined);
  } catch {
    return undefined;
  }
}

function keepDigits(_, value, context) {
  const isRounded = typeof value === "number" && context?.source !== undefined && String(value) !== context.source;
  return isRounded && JSON.rawJSON ? JSON.rawJSON(context.source) : value;
}

/** A name as one segment of a path. */
export function segment(name) {
  // Browsers take these two for steps in the path, whatever their spelling.
  if (name === "." || name === "..") throw new Failure(0, `Browsers cannot use the name “${name}” in a URL. Use the CLI or the API instead.`);
  return encodeURIComponent(name);
}

/** Parameters that are set, as a query. */
export function query(parameters) {
  const set = Object.entries(parameters).filter(([, value]) => value !== undefined && value !== null && value !== "");
  return set.length > 0 ? `?${new URLSearchParams(set)}` : "";
}

const READS_BY_POST = ["api/v1/resources/kv/list", "api/v1/export", "api/v1/fetch"];

/** The role that a route asks for, to name it when it was refused. */
function level(method, path) {
  if (path.includes("/system/") || /^api\/v1\/(purge|erasures)/.test(path)) return "admin";
  if (method === "DELETE" && /^api\/v1\/(resources\/queues|consumer-groups)\//.test(path)) return "admin";
  return method === "GET" || READS_BY_POST.includes(path) ? "read-only" : "read-write";
}
