// The lines of the README that the tests of this folder run.
import { readFile } from 'node:fs/promises';

const readme = await readFile('client/node/README.md', 'utf8');

/** The code in the row of a table. */
export const lineFor = (name) => new RegExp(`^\\| ${name}[^|]*\\| \`([^\`]*)\``, 'm').exec(readme)[1];
