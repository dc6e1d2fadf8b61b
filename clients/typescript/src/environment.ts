// A client's arguments from QUEEN_URL, QUEEN_TOKEN and QUEEN_CA_FILE.

import { X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { InvalidError } from "./errors.js";
import type { ClientOptions } from "./options.js";

const DEFAULT_URL = "http://127.0.0.1:6632";

export function fromEnvironment(given: ClientOptions): [string[], ClientOptions] {
  const urls = (variable("QUEEN_URL") || DEFAULT_URL).split(",").map((url) => url.trim());
  if (!urls.every((url) => /^https?:\/\//i.test(url) && URL.canParse(url))) {
    throw new InvalidError(`QUEEN_URL must be URLs such as ${DEFAULT_URL}, separated by commas`);
  }
  const options = { ...given };
  const token = variable("QUEEN_TOKEN");
  if (token && !given.token) {
    if (/[^ -~]/.test(token)) throw new InvalidError("QUEEN_TOKEN contains invalid characters");
    options.token = () => token;
  }
  const path = variable("QUEEN_CA_FILE");
  if (path && !given.fetch && !given.tls?.ca && urls.some((url) => /^https/i.test(url))) {
    options.tls = { ...given.tls, ca: authorities(path) };
  }
  return [urls, options];
}

/** A value without the white space and the quotes that an environment file can leave around it. */
function variable(name: string): string {
  return (process.env[name] ?? "").trim().replace(/^(["'])(.*)\1$/s, "$2").trim();
}

function authorities(path: string): string {
  try {
    const pem = readFileSync(path, "utf8").trimStart();
    // Node.js ignores a `ca` without certificates, and every request would then fail.
    new X509Certificate(pem);
    return pem;
  } catch (error) {
    throw new InvalidError(`cannot use QUEEN_CA_FILE=${path}: ${(error as Error).message}`);
  }
}
