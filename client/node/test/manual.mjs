// Gives the tests the examples and the refusals of the manual, through tests/support/manual.py.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';

/** @type {(...command: string[]) => string} */
const read = (...command) => execFileSync('tests/support/manual.py', command, { encoding: 'utf8' });

/** @type {(label: string) => string} */
export const example = (label) => read('example', label);

/** @type {() => string[]} */
export const refusals = () => read('refusals').trim().split('\n');

/**
 * The example in a comment of index.d.ts that begins with these words.
 * @type {(start: string) => string}
 */
export function exampleOfTypes(start) {
  const types = readFileSync('client/node/src/index.d.ts', 'utf8');
  const blocks = types.match(/(?<=\*\n)(?: +\* {3}.*\n)+/g);
  const found = blocks.map((block) => block.replace(/^ +\* {3}/gm, ''));
  return found.find((code) => code.startsWith(start)) ?? assert.fail(`no example "${start}"`);
}
