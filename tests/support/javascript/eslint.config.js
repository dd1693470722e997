import js from "@eslint/js";
import stylistic from "@stylistic/eslint-plugin";
import globals from "globals";

const FOR_NODE = ["tools/benchmarks/**/*.js", "starters/react/*.js"];

export default [
  js.configs.recommended,
  {
    plugins: { "@stylistic": stylistic },
    rules: {
      "@stylistic/max-len": ["error", 120],
      "eqeqeq": ["error", "always", { null: "ignore" }],
      "no-unused-vars": ["error", { argsIgnorePattern: "^_", varsIgnorePattern: "^_$" }],
      // A variable of such a name that is out of scope would silently be the window's.
      "no-restricted-globals": ["error", "close", "event", "length", "name", "open", "screen", "status", "stop", "top"],
    },
  },
  { ignores: FOR_NODE, languageOptions: { globals: globals.browser } },
  { files: FOR_NODE, languageOptions: { globals: globals.node } },
];
