// The rules for JavaScript and TypeScript. Used by javascript.sh.
import js from '@eslint/js';
import globals from 'globals';
import typescript from 'typescript-eslint';

const unused = ['error', { args: 'none' }]; // Express counts the arguments of a function

export default typescript.config(
  js.configs.recommended,
  {
    languageOptions: { globals: globals.node },
    linterOptions: { reportUnusedDisableDirectives: 'error' },
    plugins: { '@typescript-eslint': typescript.plugin },
    rules: {
      'no-unused-vars': unused,
      '@typescript-eslint/ban-ts-comment': 'error', // no file turns the type checker off
    },
  },
  {
    files: ['client/node/**/*.js'],
    languageOptions: { sourceType: 'commonjs' },
  },
  {
    files: ['**/*.{ts,mts,cts}'],
    extends: [typescript.configs.recommended],
    rules: {
      'no-undef': 'error',
      '@typescript-eslint/no-unused-vars': unused,
      '@typescript-eslint/no-explicit-any': 'off', // index.d.ts takes the requests of any framework
    },
  },
  {
    // The types of Fastify are installed for some users only, so no error can be expected there.
    files: ['client/node/index.d.ts'],
    rules: { '@typescript-eslint/ban-ts-comment': ['error', { 'ts-ignore': false }] },
  },
  {
    // These scripts have functions that run in a browser.
    files: ['tests/{support/browser,conformance/forms,docs/shop,docs/site}.mjs'],
    languageOptions: { globals: globals.browser },
  },
);
