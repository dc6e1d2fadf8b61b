// Which partitions belong to a key.

import { link } from "./parts.js";

/**
 * @typedef {{ queue: string, name: string, separator?: string }} Key
 * @typedef {{ queue: string, partition?: string, partitionPrefix?: string }} Scope
 */

/**
 * The key of a partition: its name up to the first separator, or else its whole name.
 * @param {string} partition
 * @param {string} [separator]
 */
export const keyOf = (partition, separator) => (separator ? partition.split(separator, 1)[0] : partition);

/** @type {(key: Key, partition: string) => boolean} */
export const covers = ({ name, separator }, partition) => keyOf(partition, separator) === name;

/**
 * The scopes that together cover exactly the partitions of a key. The API has no single scope for that.
 * @param {Key} key
 * @returns {Scope[]}
 */
export function scopes(key) {
  const { queue, name, separator } = key;
  const found = [];
  // With the separator "::", the partitions that start with "a:::" belong to the key "a", and not to "a:".
  if (separator && covers(key, name + separator)) found.push({ queue, partitionPrefix: name + separator });
  if (name !== "") found.push({ queue, partition: name });
  return found;
}

/**
 * The key's only partition; `undefined` if it can have several.
 * @param {Key} key
 */
export const onlyPartition = (key) => scopes(key)[0]?.partition;

/** @param {Scope} scope */
export const scopeText = ({ partition, partitionPrefix }) =>
  partition === undefined ? `the partitions that start with “${partitionPrefix}”` : `the partition “${partition}”`;

/** @param {Key} key */
export const keyText = (key) => scopes(key).map(scopeText).join(" and ");

/**
 * A link to the page of a key. The name of any of its partitions leads there too.
 * @type {(text: string, queue: string, name: string) => HTMLElement}
 */
export const keyLink = (text, queue, name) => link(text, "key", queue, name);
