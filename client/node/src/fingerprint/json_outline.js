'use strict';
// Measures a JSON text by its brackets and quotes alone, which needs no memory.

const [QUOTE, BACKSLASH, COMMA, COLON] = Buffer.from('"\\,:');
const [ARRAY_START, ARRAY_END, OBJECT_START, OBJECT_END] = Buffer.from('[]{}');
const SPACES = new Set(Buffer.from(' \t\r\n'));
const IN_NUMBER_OR_LITERAL = new Set(Buffer.from('0123456789+-.Etruefalsenull'));

/**
 * @typedef {object} Outline of the first value, after which a parser would stop too
 * @property {number} values about the number of its names and values
 * @property {number} members of all its objects, including duplicates
 * @property {boolean} isWhole false if it never ends or text follows it, so that it is no JSON
 */

/**
 * @param {Set<number>} skipped
 * @param {Buffer} bytes
 * @param {number} index
 */
function skip(skipped, bytes, index) {
  while (index < bytes.length && skipped.has(bytes[index])) index++;
  return index;
}

/** @param {Buffer} bytes */
function mayBeNumberOrLiteral(bytes) {
  const end = skip(IN_NUMBER_OR_LITERAL, bytes, skip(SPACES, bytes, 0));
  return skip(SPACES, bytes, end) === bytes.length;
}

/**
 * @param {Buffer} bytes
 * @returns {Outline | undefined} nothing unless they begin with an array, an object or a string
 */
function outlineOf(bytes) {
  let index = skip(SPACES, bytes, 0);
  if (![ARRAY_START, OBJECT_START, QUOTE].includes(bytes[index])) return undefined;
  let [opened, closed, commas, members] = [0, 0, 0, 0];
  let isInString = false;
  do {
    const byte = bytes[index++];
    if (byte === BACKSLASH) index++;
    else if (byte === QUOTE) isInString = !isInString;
    else if (isInString) continue;
    else if (byte === COMMA) commas++;
    else if (byte === COLON) members++;
    else if (byte === ARRAY_START || byte === OBJECT_START) opened++;
    else if (byte === ARRAY_END || byte === OBJECT_END) closed++;
  } while (index < bytes.length && (isInString || opened > closed));
  const isWhole = !isInString && opened === closed && skip(SPACES, bytes, index) === bytes.length;
  return { values: opened + commas + members, members, isWhole };
}

module.exports = { mayBeNumberOrLiteral, outlineOf };
