// CommonJS, because only require() finds the modules in .cache/lint/node through NODE_PATH.
const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
  js.configs.recommended,
  { ignores: ["src/admin/page/**"], languageOptions: { globals: globals.node } },
  // Browser tests pass functions to the page, so they use the globals of both.
  { files: ["src/admin/page/**", "tests/browser/**"], languageOptions: { globals: globals.browser } },
];
