// Finds the exact text of the payloads in a response, which `JSON.parse` does not keep.

/** The values of the outermost `data` fields, in order. */
export function payloadTexts(response: string): string[] {
  const texts: string[] = [];
  let [depth, level, start] = [0, -1, -1];
  for (let at = 0; at < response.length; at++) {
    const char = response[at];
    if (char === '"') {
      if (start < 0 && (level < 0 || depth === level) && response.startsWith('"data":', at)) {
        [level, start] = [depth, at + '"data":'.length];
      }
      for (at++; at < response.length && response[at] !== '"'; at++) if (response[at] === "\\") at++;
      continue;
    }
    if (start >= 0 && depth === level && (char === "," || char === "}")) {
      texts.push(response.slice(start, at));
      start = -1;
    }
    if (char === "{" || char === "[") depth++;
    else if (char === "}" || char === "]") depth--;
  }
  return texts;
}
