// The rules for JavaScript. Run by tests/conformance/run.sh.
import js from '@eslint/js';
import globals from 'globals';

export default [js.configs.recommended, {
  languageOptions: { globals: globals.node },
  rules: { 'no-unused-vars': ['error', { args: 'none' }] }, // Express counts the arguments of a function
}];
