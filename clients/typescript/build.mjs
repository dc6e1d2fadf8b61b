// Builds the package twice: as ES modules in dist, and as CommonJS in dist/cjs.

import { execFileSync, execSync } from "node:child_process";
import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";

const TSC = "node_modules/typescript/bin/tsc";

// npm does not install the dependencies of a package that it installs by the path of a directory.
if (!existsSync(TSC)) execSync("npm ci --ignore-scripts --include=dev --no-audit --no-fund --global=false --prefix .", { stdio: "inherit" });

rmSync("dist", { recursive: true, force: true });
const commonJs = ["--module", "commonjs", "--moduleResolution", "node10", "--esModuleInterop", "--verbatimModuleSyntax", "false"];
for (const options of [[], [...commonJs, "--outDir", "dist/cjs"]]) {
  execFileSync(process.execPath, [TSC, "-p", "tsconfig.build.json", ...options], { stdio: "inherit" });
}
writeFileSync("dist/cjs/package.json", '{ "type": "commonjs" }\n');

// With its default target, tsc refuses `#private` in a declaration. Each replacement gets its own
// name, because a class cannot repeat a private member of its base class.
let count = 0;
for (const name of readdirSync("dist", { recursive: true }).filter((name) => name.endsWith(".d.ts"))) {
  writeFileSync(`dist/${name}`, readFileSync(`dist/${name}`, "utf8").replaceAll("#private;", () => `private _private${count++};`));
}
