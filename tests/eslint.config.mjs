// ESLint's recommended rules for the test scripts. `make lint` installs ESLint in target/tools.
import { createRequire } from 'node:module';

const require = createRequire(new URL('../target/tools/', import.meta.url));
const globals = require('globals');

export default [
  {
    files: ['**/*.{js,jsx,mjs}'],
    languageOptions: {
      globals: { ...globals.node, ...globals.browser },
      parserOptions: { ecmaFeatures: { jsx: true } },
    },
    // Allow unused capitalized names, because ESLint without a plugin does not detect that JSX uses a component.
    rules: {
      ...require('@eslint/js').configs.recommended.rules,
      'no-unused-vars': ['error', { varsIgnorePattern: '^[A-Z][a-z]', ignoreRestSiblings: true }],
    },
  },
];
