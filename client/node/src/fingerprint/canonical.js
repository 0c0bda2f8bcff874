'use strict';
// Writes canonical JSON by RFC 8785. JSON.stringify() already writes strings and numbers as the RFC
// demands. JSON.parse() accepts some texts that have no canonical form, so this file detects such
// texts.
const { isUtf8 } = require('node:buffer');
const { mayBeNumberOrLiteral, outlineOf } = require('./json_outline.js');

const DEPTH_MAX = 1000;
const LONG_TEXT = 1000;
const PRIMITIVES = ['string', 'number', 'boolean'];
const LONE_SURROGATE = /\p{Surrogate}/u;
// JSON.stringify() leaves all other characters as they are.
const MAY_NEED_ESCAPE = /[^ !#-[\]-\ud7ff]/;

/** @param {string} text */
function quoted(text) {
  if (!MAY_NEED_ESCAPE.test(text)) return `"${text}"`;
  if (LONE_SURROGATE.test(text)) throw new SyntaxError('lone surrogate');
  return JSON.stringify(text);
}

/**
 * join() would copy a long text again at each level around it. A concatenation only points to it.
 * @param {string[]} texts
 */
function withCommas(texts) {
  const hasLongText = texts.some((text) => text.length > LONG_TEXT);
  return hasLongText ? texts.reduce((all, text) => `${all},${text}`) : texts.join(',');
}

/**
 * @param {any} value
 * @param {{ members: number }} count grows with each member that is written
 * @param {number} depth the number of arrays and objects around it
 * @returns {string}
 */
function write(value, count, depth = 0) {
  if (typeof value === 'string') return quoted(value);
  if (typeof value === 'number' && !Number.isFinite(value))
    throw new SyntaxError('number too large');
  if (typeof value !== 'object' || value === null) return String(value);
  if (depth === DEPTH_MAX) throw new SyntaxError('too deep');
  if (Array.isArray(value))
    return `[${withCommas(value.map((element) => write(element, count, depth + 1)))}]`;
  const names = Object.keys(value).sort(); // by UTF-16 code units
  count.members += names.length;
  const members = names.map((name) => `${quoted(name)}:${write(value[name], count, depth + 1)}`);
  return `{${withCommas(members)}}`;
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
  const outline = outlineOf(bytes);
  const mayBeJson = outline ? outline.isWhole : mayBeNumberOrLiteral(bytes);
  if (!mayBeJson) return undefined;
  try {
    const value = JSON.parse(bytes.toString());
    const count = { members: 0 };
    const canonical = write(value, count);
    const hasDuplicate = outline && count.members < outline.members; // JSON.parse() drops it
    if (hasDuplicate) return undefined;
    for (const steps of ignored) remove(value, steps);
    return ignored.length > 0 ? write(value, count) : canonical;
  } catch {
    return undefined;
  }
}

/**
 * Whether JSON.parse() could have made a value. Middleware may have put a Date into it,
 * for example.
 * @param {any} value
 * @returns {boolean}
 */
function isPlainData(value) {
  if (typeof value !== 'object') return PRIMITIVES.includes(typeof value);
  if (value === null) return true;
  if (typeof value.toJSON === 'function') return false;
  // every() skips the holes of an array, and includes() finds them.
  if (Array.isArray(value)) return !value.includes(undefined) && value.every(isPlainData);
  const isPlainObject = Object.getPrototypeOf(value) === Object.prototype;
  return isPlainObject && Object.values(value).every(isPlainData);
}

/**
 * The same as canonicalJson() for the JSON text of a value, without writing and parsing that text.
 * @param {unknown} value of a parser
 * @returns {string | undefined} nothing if the caller has to use the text
 */
function canonicalValue(value) {
  try {
    return isPlainData(value) ? write(value, { members: 0 }) : undefined;
  } catch {
    return undefined;
  }
}

module.exports = { canonicalJson, canonicalValue };
