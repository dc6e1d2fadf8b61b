// Compares a payload with its decoded JSON, and the outputs that a schema has for the two.

import { isDeepStrictEqual } from "node:util";

/** Ends the comparison of a circular value. */
const DEPTH_MAX = 200;

export type Fields = Record<PropertyKey, unknown>;
export type Path = PropertyKey[];

export function valueAt(root: unknown, path: Path): unknown {
  return path.reduce((value, key) => (value as Fields | undefined)?.[key], root);
}

export function hasToJson(value: unknown): value is { toJSON: () => unknown } {
  return isObject(value) && typeof value.toJSON === "function";
}

function isObject(value: unknown): value is Fields {
  return typeof value === "object" && value !== null;
}

/** Whether both are the same plain data. It takes a fraction of the time of `isDeepStrictEqual`. */
export function isSame(given: unknown, decoded: unknown, depth = 0): boolean {
  if (!isObject(given) || !isObject(decoded)) return Object.is(given, decoded);
  if (depth === DEPTH_MAX || Object.getPrototypeOf(given) !== Object.getPrototypeOf(decoded)) return false;
  if (Array.isArray(given)) return given.length === decoded.length && (decoded as unknown as unknown[]).every((item, at) => isSame(given[at], item, depth + 1));
  const names = Object.keys(decoded);
  return given.constructor === Object && names.length === Reflect.ownKeys(given).length && names.every((name) => isSame(given[name], decoded[name], depth + 1));
}

/** Whether JSON has changed the payload at, above or below the path. A field that is `undefined` equals an absent one. */
export function isChangedAt(given: unknown, decoded: unknown, path: Path, depth = 0): boolean {
  if (!isObject(given) || !isObject(decoded)) return !Object.is(given, decoded);
  if (depth === DEPTH_MAX || hasToJson(given) || !hasOnlyFields(given)) return !isDeepStrictEqual(given, decoded);
  if (depth >= path.length && Object.getPrototypeOf(given) !== Object.getPrototypeOf(decoded)) return true;
  const names = depth < path.length ? [path[depth]!] : namesOf(given, decoded);
  return names.some((name) => isChangedAt(given[name], decoded[name], path, depth + 1));
}

/** The content of a Map, for example, is not in its fields. */
function hasOnlyFields(value: Fields): boolean {
  return Array.isArray(value) || Object.prototype.toString.call(value) === "[object Object]";
}

function namesOf(one: Fields, other: Fields): string[] {
  return [...new Set([...Object.keys(one), ...Object.keys(other)])];
}

/**
 * `changed` has the paths at which two outputs differ by more than the conversions that the README lists.
 * `converted` has those at which only the first has an object with `toJSON`.
 */
export function differences(first: unknown, second: unknown): { changed: Path[]; converted: Path[] } {
  const converted: Path[] = [];
  const visit = (given: unknown, arriving: unknown, path: Path, open: unknown[]): Path[] => {
    if (given === arriving || Object.is(given, arriving) || open.includes(given)) return [];
    if (typeof given === "function" && typeof arriving === "function") return [];
    if (typeof given === "bigint" || typeof arriving === "bigint") return isSameInteger(given, arriving) ? [] : [path];
    // JSON omits these from an object, and writes `null` for them in an array.
    const isOmitted = given === undefined || typeof given === "function" || typeof given === "symbol";
    if (isOmitted) return arriving === undefined || (arriving === null && Array.isArray(open.at(-1))) ? [] : [path];
    if (!isObject(given)) return [path];
    const [inner, json] = [[...open, given], hasToJson(given) ? given.toJSON() : given];
    if (json !== given) {
      if (hasToJson(arriving)) return visit(json, arriving.toJSON(), path, inner);
      // What is inside the result of `toJSON` has no place in the payload.
      if (!open.some(hasToJson)) converted.push(path);
      return visit(json, arriving, path, inner);
    }
    if (!isObject(arriving) || Array.isArray(given) !== Array.isArray(arriving)) return [path];
    if (Array.isArray(given) && given.length !== arriving.length) return [path];
    if (!hasOnlyFields(given)) return isDeepStrictEqual(given, arriving) ? [] : [path];
    return namesOf(given, arriving).flatMap((name) => visit(given[name], arriving[name], [...path, name], inner));
  };
  return { changed: visit(first, second, [], []), converted };
}

/** JSON has the shortest digits that identify a number, and those are read as a `bigint` from 2^53. */
function isSameInteger(given: unknown, arriving: unknown): boolean {
  return [given, arriving].every((value) => typeof value === "bigint" || typeof value === "number") && String(given) === String(arriving);
}
