import js from "@eslint/js";
import globals from "globals";

const dashboard = "crates/dash/dash/page/**";

export default [
  js.configs.recommended,
  { files: [dashboard, "tests/browser/**"], languageOptions: { globals: globals.browser } },
  { ignores: [dashboard], languageOptions: { globals: globals.node } },
];
