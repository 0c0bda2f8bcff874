// The rules for JavaScript and TypeScript. javascript.sh runs them from the root, where their paths
// begin. For your editor, run npm ci --prefix tests, and point ESLint at this file.
import { readFileSync } from 'node:fs';
import js from '@eslint/js';
import { defineConfig } from 'eslint/config';
import globals from 'globals';
import typescript from 'typescript-eslint';

const unused = ['error', { args: 'none' }]; // Express counts the arguments of a function
const olderFiles = readFileSync(new URL('older_files', import.meta.url), 'utf8');

export default defineConfig(
  { ignores: ['build/'] },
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
    // Prettier does not wrap comments. It keeps the title of a test on one line, however long.
    ignores: olderFiles.match(/^\S+js$/gm),
    rules: {
      'max-len': [
        'error',
        { code: 100, ignorePattern: '^ *test\\(', ignoreTemplateLiterals: true },
      ],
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
    files: ['client/node/src/index.d.ts'],
    rules: { '@typescript-eslint/ban-ts-comment': ['error', { 'ts-ignore': false }] },
  },
  {
    // These scripts have functions that run in a browser.
    files: [
      'tests/{support/browser,conformance/forms,docs/shop,docs/client_browser}.mjs',
      'client/examples/{client,recipes/offline_writes}.mjs',
    ],
    languageOptions: { globals: globals.browser },
  },
);
