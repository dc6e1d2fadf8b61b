// The modules of the build must not import each other in a cycle. Imports of types are not in the build.

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { it } from "node:test";
import ts from "typescript";

const dist = new URL("../dist/", import.meta.url);

it("has no import cycle", () => {
  const importsOf = (name) => ts.preProcessFile(readFileSync(new URL(name, dist), "utf8")).importedFiles.map(({ fileName }) => fileName);
  const checked = new Set();
  const visit = (name, path) => {
    assert.ok(!path.includes(name), [...path.slice(path.indexOf(name)), name].join(" imports "));
    if (checked.has(name)) return;
    for (const imported of importsOf(name)) if (imported.startsWith("./")) visit(imported.slice(2), [...path, name]);
    checked.add(name);
  };
  for (const name of readdirSync(dist)) if (name.endsWith(".js")) visit(name, []);
  assert.ok(checked.has("client.js"));
});
