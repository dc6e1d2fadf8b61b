// Which partitions belong to a key.

import { link } from "./parts.js";

/**
 * @typedef {{ queue: string, name: string, separator?: string }} Key
 * @typedef {{ queue: string, key?: string, partition?: string, partitionPrefix?: string }} Scope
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
 * The fields of a request that select exactly the partitions of a key; `undefined` if no partition can have it.
 * @param {Key} key
 * @returns {Scope | undefined}
 */
export function scopeOf(key) {
  const { queue, name, separator } = key;
  // With the separator "::", the partitions that start with "a:::" belong to the customer key "a", and not to "a:".
  if (!separator || !covers(key, name + separator)) return name === "" ? undefined : { queue, partition: name };
  return name === "" ? { queue, partitionPrefix: separator } : { queue, key: name };
}

/**
 * The key's only partition; `undefined` if it can have several.
 * @param {Key} key
 */
export const onlyPartition = (key) => scopeOf(key)?.partition;

/** @param {Key} key */
export function keyText(key) {
  const prefixed = onlyPartition(key) === undefined && `the partitions that start with “${key.name}${key.separator}”`;
  return [prefixed, key.name !== "" && `the partition “${key.name}”`].filter(Boolean).join(" and ");
}

/**
 * A link to the page of a key. The name of any of its partitions leads there too.
 * @type {(text: string, queue: string, name: string) => HTMLElement}
 */
export const keyLink = (text, queue, name) => link(text, "key", queue, name);
