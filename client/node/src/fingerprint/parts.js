'use strict';
// Reads the parts of a form or an upload from its bytes. In this file and in fingerprint.js, a
// string holds one byte in each character, so that no charset gets in the way.
const { createHash } = require('node:crypto');
const { splitAtBoundary } = require('./split.js');

/** @typedef {{ name: string, value: string }} Field */
/** @typedef {{ name: string, fileName: string, sha256: string }} File */
/** @typedef {{ name: string, fileName?: string, content: string }} Part */
/** @typedef {{ fields: Field[], files: File[] }} Form */

const PARAMETER = /;([^=;]*)=[ \t]*(?:"((?:\\["\\]|\\(?!["\\])|[^"\\])*)("?)[^;]*|([^;]*))/g;
const URL_ENCODED = 'application/x-www-form-urlencoded';

/**
 * Removes spaces and tabs. trim() would take the byte A0 for a space too.
 * @param {string} text
 */
function trimmed(text) {
  const isBlank = (/** @type {number} */ index) => text[index] === ' ' || text[index] === '\t';
  let start = 0;
  let end = text.length;
  while (start < end && isBlank(start)) start++;
  while (end > start && isBlank(end - 1)) end--;
  return text.slice(start, end);
}

/**
 * The text before the first separator, and that after it.
 * @param {string} text
 * @param {string} separator
 */
function splitOnce(text, separator) {
  const index = text.indexOf(separator);
  return index < 0 ? [text, ''] : [text.slice(0, index), text.slice(index + separator.length)];
}

/** @param {string} text */
function percentDecoded(text) {
  return text.replace(/%([0-9a-f]{2})/gi, (escape, digits) =>
    String.fromCharCode(parseInt(digits, 16)),
  );
}

/** @param {string} contentType */
const mediaTypeOf = (contentType) => trimmed(splitOnce(contentType, ';')[0]).toLowerCase();

/** @param {string} header */
function parametersOf(header) {
  /** @type {Map<string, string>} */
  const found = new Map();
  for (const [, given, quoted, closingQuote, plain] of header.matchAll(PARAMETER)) {
    if (plain === undefined && !closingQuote) break;
    const name = trimmed(given).toLowerCase();
    const value = plain === undefined ? quoted.replace(/\\(["\\])/g, '$1') : trimmed(plain);
    if (!found.has(name)) found.set(name, value);
  }
  return found;
}

/** @param {string} contentType */
function boundaryOf(contentType) {
  const isMultipart = mediaTypeOf(contentType).startsWith('multipart/');
  return isMultipart ? parametersOf(contentType).get('boundary') : undefined;
}

/** @param {string} contentType */
const isUrlEncoded = (contentType) => mediaTypeOf(contentType) === URL_ENCODED;

/** @param {string} contentType */
function uploadBoundaryOf(contentType) {
  return mediaTypeOf(contentType) === 'multipart/form-data' ? boundaryOf(contentType) : undefined;
}

/**
 * @param {string} body
 * @returns {Form}
 */
function readUrlEncoded(body) {
  const pieces = body.split('&').filter(Boolean);
  const fields = pieces.map((piece) => {
    const [name, value] = splitOnce(piece.replaceAll('+', ' '), '=').map(percentDecoded);
    return { name, value };
  });
  return { fields, files: [] };
}

/** @param {Map<string, string>} parameters of Content-Disposition */
function fileNameIn(parameters) {
  const extended = parameters.get('filename*');
  if (extended === undefined) return parameters.get('filename');
  return percentDecoded(extended.replace(/^[^']*'[^']*'/, '')); // a charset and a language
}

/**
 * @param {string} piece the text between two delimiters
 * @returns {Part | undefined} nothing if it is broken
 */
function readPart(piece) {
  const [head, content] = splitOnce(piece, '\r\n\r\n');
  const hasEmptyLine = head.length < piece.length;
  if (!hasEmptyLine) return undefined;
  const [padding, ...lines] = head.split('\r\n');
  const headers = lines.map((line) => splitOnce(line, ':'));
  const disposition = headers.find(
    ([name]) => trimmed(name).toLowerCase() === 'content-disposition',
  );
  const parameters = parametersOf(disposition?.[1] ?? '');
  const name = parameters.get('name');
  if (trimmed(padding) || name === undefined) return undefined;
  return { name, fileName: fileNameIn(parameters), content };
}

/**
 * @param {Form} form
 * @param {Part} part
 * @param {(content: string) => string} sha256Of a file
 */
function addPart(form, { name, fileName, content }, sha256Of) {
  const isEmptyFileInput = fileName === '' && content === '';
  if (fileName) form.files.push({ name, fileName, sha256: sha256Of(content) });
  else if (!isEmptyFileInput) form.fields.push({ name, value: content });
}

/**
 * @param {string} body
 * @param {string} boundary
 * @returns {Form | undefined} nothing if the upload is not well-formed
 */
function readUpload(body, boundary) {
  /** @type {Form} */
  const form = { fields: [], files: [] };
  for (const piece of splitAtBoundary(`\r\n${body}`, `\r\n--${boundary}`).slice(1)) {
    if (piece.startsWith('--')) return form;
    const part = readPart(piece);
    if (!part) break;
    addPart(form, part, (content) => createHash('sha256').update(content, 'latin1').digest('hex'));
  }
  return undefined;
}

/**
 * @param {Buffer} body
 * @param {string} contentType
 * @returns {Form | undefined} nothing if it is not a form, or is broken
 */
function readForm(body, contentType) {
  if (isUrlEncoded(contentType)) return readUrlEncoded(body.toString('latin1'));
  const boundary = uploadBoundaryOf(contentType);
  return boundary ? readUpload(body.toString('latin1'), boundary) : undefined;
}

/**
 * The UTF-8 of a text, with one byte in each character.
 * @param {string} text
 */
const bytesOf = (text) => Buffer.from(text).toString('latin1');

module.exports = {
  addPart,
  boundaryOf,
  bytesOf,
  isUrlEncoded,
  percentDecoded,
  readForm,
  readPart,
  splitOnce,
  uploadBoundaryOf,
};
