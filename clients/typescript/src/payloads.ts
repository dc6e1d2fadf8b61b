// Finds the exact text of the payloads in a response, which `JSON.parse` does not keep.

/** Where a message is in the response to a pop, to an ack that pops, and to several such parts. An array has the empty key. */
const PATHS = ['"messages"/', '"next"/"messages"/', '/"body"/"next"/"messages"/'];
const DEPTH_MAX = 6;

/** The `data` of each message, in order. */
export function payloadTexts(response: string): string[] {
  const texts: string[] = [];
  /** The current key of each open object, with its quotes. */
  const keys: string[] = [];
  let [level, start] = [0, -1];
  for (let at = 0; at < response.length; at++) {
    const char = response[at];
    if (char === '"') {
      const from = at;
      for (at++; at < response.length && response[at] !== '"'; at++) if (response[at] === "\\") at++;
      if (start >= 0 || keys.length > DEPTH_MAX || response[at + 1] !== ":") continue;
      const key = (keys[keys.length - 1] = response.slice(from, at + 1));
      if (key === '"data"' && PATHS.includes(keys.slice(0, -1).join("/"))) [level, start] = [keys.length, at + 2];
      continue;
    }
    if (start >= 0 && keys.length === level && (char === "," || char === "}")) {
      texts.push(response.slice(start, at));
      start = -1;
    }
    if (char === "{" || char === "[") keys.push("");
    else if (char === "}" || char === "]") keys.pop();
  }
  return texts;
}
