// Gives the tests the examples and the refusals of the manual, through tests/support/manual.py.
import { execFileSync } from 'node:child_process';

/** @type {(...command: string[]) => string} */
const read = (...command) => execFileSync('tests/support/manual.py', command, { encoding: 'utf8' });

/** @type {(label: string) => string} */
export const example = (label) => read('example', label);

/** @type {() => string[]} */
export const refusals = () => read('refusals').trim().split('\n');
