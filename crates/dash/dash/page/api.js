// Calls to the node that served this page.

const TOKEN = "queen.token";

/** A call that came to nothing: `status` is 0 when there was no answer. */
export class Failure extends Error {
  constructor(status, text, { code, level, body } = {}) {
    super(text);
    Object.assign(this, { status, code, level, body });
  }
}

export const token = {
  get: () => sessionStorage.getItem(TOKEN) ?? "",
  set: (text) => (text ? sessionStorage.setItem(TOKEN, text) : sessionStorage.removeItem(TOKEN)),
};

/**
 * Asks for JSON. `body` is a value, or a text that is JSON already. With `exact` numbers that JavaScript would round keep
 * their digits. `accept` names failures whose body is an answer too. With `raw` the answer is its text. Without `warns` the
 * node's warning is not shown.
 */
export async function call(method, path, { body, signal, exact = false, accept = [], raw = false, warns = true } = {}) {
  const headers = {};
  if (token.get()) headers.authorization = `Bearer ${token.get()}`;
  if (body !== undefined) headers["content-type"] = "application/json";
  const sent = typeof body === "string" || body === undefined ? body : JSON.stringify(body);
  let answer, text;
  try {
    const url = new URL(path, document.baseURI);
    answer = await fetch(url, { method, headers, body: sent, signal, cache: "no-store" });
    text = await answer.text();
  } catch (error) {
    if (signal?.aborted) throw error;
    throw new Failure(0, "The node is not responding.");
  }
  const warning = answer.headers.get("queen-warning");
  if (warning && warns) document.dispatchEvent(new CustomEvent("queen-warning", { detail: { warning, method } }));
  if (raw && answer.ok) return text;
  const value = read(text, exact);
  if (answer.ok || accept.includes(answer.status)) return value ?? text;
  const said = value?.detail ?? value?.error ?? (text.slice(0, 300) || answer.statusText);
  throw new Failure(answer.status, said, {
    code: value?.code ?? value?.reason,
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
