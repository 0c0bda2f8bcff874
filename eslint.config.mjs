// The rules for JavaScript and TypeScript. tests/static/javascript.sh runs them. For your editor,
// run npm ci --prefix tests, and let it find ESLint in tests/node_modules.
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';

// The package.json beside this file is for users, so the tools have one of their own.
const require = createRequire(new URL('tests/package.json', import.meta.url));
const js = require('@eslint/js');
const globals = require('globals');
const typescript = require('typescript-eslint');

const unused = ['error', { args: 'none' }]; // Express counts the arguments of a function
const olderFiles = readFileSync(new URL('tests/static/older_files', import.meta.url), 'utf8');

export default typescript.config(
  { ignores: ['build/', 'tests/released/[0-9]*/'] },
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
      'tests/{support/browser,conformance/forms,docs/shop,docs/site,docs/client_browser}.mjs',
      'client/examples/{client,recipes/offline_writes}.mjs',
    ],
    languageOptions: { globals: globals.browser },
  },
);
