'use strict';
// Canonical JSON by RFC 8785. JSON.stringify() writes strings and numbers as it demands. JSON.parse()
// accepts some texts that have no canonical form, so this file looks for those.
const { isUtf8 } = require('node:buffer');

const DEPTH_MAX = 1000;
const LONE_SURROGATE = /\p{Surrogate}/u;

/**
 * The members and the greatest depth of a JSON text, as it is written.
 * @param {string} text
 */
function shapeOf(text) {
  const shape = { members: 0, depth: 0 };
  let depth = 0;
  let isInString = false;
  for (let index = 0; index < text.length; index++) {
    const character = text[index];
    if (character === '\\') index++;
    else if (character === '"') isInString = !isInString;
    else if (isInString) continue;
    else if (character === ':') shape.members++;
    else if (character === '[' || character === '{') shape.depth = Math.max(shape.depth, ++depth);
    else if (character === ']' || character === '}') depth--;
  }
  return shape;
}

/**
 * @param {unknown} value
 * @param {{ members: number }} count grows with each member that is written
 * @returns {string}
 */
function write(value, count) {
  if (Array.isArray(value)) return `[${value.map((element) => write(element, count)).join(',')}]`;
  if (typeof value === 'object' && value !== null) {
    const object = /** @type {Record<string, unknown>} */ (value);
    const names = Object.keys(object).sort(); // by UTF-16 code units
    count.members += names.length;
    return `{${names.map((name) => `${write(name, count)}:${write(object[name], count)}`).join(',')}}`;
  }
  if (typeof value === 'string' && LONE_SURROGATE.test(value))
    throw new SyntaxError('lone surrogate');
  if (typeof value === 'number' && !Number.isFinite(value))
    throw new SyntaxError('number too large');
  return JSON.stringify(value);
}

/**
 * Removes the members that one pointer names.
 * @param {any} value
 * @param {string[]} steps
 */
function remove(value, [step, ...rest]) {
  if (typeof value !== 'object' || value === null) return;
  if (rest.length === 0) {
    if (!Array.isArray(value)) delete value[step];
    return;
  }
  for (const name of Object.keys(value)) {
    if (step === '*' || step === name) remove(value[name], rest);
  }
}

/**
 * @param {Buffer} bytes
 * @param {string[][]} ignored the steps of each pointer
 * @returns {string | undefined} nothing if the bytes have no canonical form
 */
function canonicalJson(bytes, ignored) {
  if (bytes.length === 0 || !isUtf8(bytes)) return undefined;
  try {
    const text = bytes.toString();
    const value = JSON.parse(text);
    const shape = shapeOf(text);
    if (shape.depth > DEPTH_MAX) return undefined;
    const count = { members: 0 };
    const canonical = write(value, count);
    const hasDuplicate = count.members < shape.members;
    if (hasDuplicate) return undefined;
    for (const steps of ignored) remove(value, steps);
    return ignored.length > 0 ? write(value, count) : canonical;
  } catch {
    return undefined;
  }
}

module.exports = { canonicalJson };
