// Resolves host names. Lookups share libuv's thread pool with the application's file and crypto calls, which can occupy it for long.

import { lookup, type LookupAddress } from "node:dns";
import type { LookupFunction } from "node:net";

/** How long a connection waits for a name that has been resolved before. */
const LOOKUP_WAIT_MS = 50;

export type Addresses = ReadonlyMap<string, LookupAddress[]>;

let addresses: Addresses = new Map();

/** The latest addresses of each name. It is a new map after each change. */
export function knownAddresses(): Addresses {
  return addresses;
}

/** Uses a name's latest addresses if its lookup fails or is slow. */
export const rememberingLookup: LookupFunction = (hostname, options, callback) => {
  let isAnswered = false;
  const answer = (error: Error | null) => {
    if (isAnswered) return;
    isAnswered = true;
    clearTimeout(timer);
    const known = addresses.get(hostname);
    if (!known?.[0]) callback(error, []);
    else if (options.all) callback(null, known);
    else callback(null, known[0].address, known[0].family);
  };
  const timer = addresses.has(hostname) ? setTimeout(answer, LOOKUP_WAIT_MS, null) : undefined;
  lookup(hostname, { ...options, all: true }, (error, found) => {
    if (!error && JSON.stringify(found) !== JSON.stringify(addresses.get(hostname))) addresses = new Map(addresses).set(hostname, found);
    answer(error);
  });
};
