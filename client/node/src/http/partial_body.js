'use strict';
// Detects that a body parser has left only a part of the body on the request, such as an upload
// without its files. The fingerprint then lacks the rest, so a request with another file would get
// a replay.
const { boundaryOf } = require('../fingerprint/parts.js');
const { hasOnlyParsedBody } = require('./body.js');
const { isFieldOfFastify, jsonOf, parsedForm } = require('./parsed.js');

/** @typedef {import('./messages.js').Request} Request */

// How many bytes of extra headers, such as Content-Type, we allow for each part of an upload. This
// is also more than a browser sends for a file input that was left empty.
const SLACK_PER_PART = 200;

/**
 * The fewest bytes in which a client can send one part of an upload.
 * @param {string} boundary
 * @param {{ name: string, size: number }} part
 */
const lengthOf = (boundary, { name, size }) =>
  `--${boundary}\r\nContent-Disposition: form-data; name="${name}"\r\n\r\n\r\n`.length + size;

/**
 * Whether the body was parsed by multer, formidable or @fastify/multipart, which leave uploaded
 * files where we find them. We recognize multer by its body, which has no prototype.
 * @param {any} request
 */
const showsFiles = ({ body, files }) =>
  typeof files === 'object' ||
  Object.getPrototypeOf(body) === null ||
  Object.values(body).flat().some(isFieldOfFastify);

/**
 * Whether an upload seems to have a part that we cannot see, because its Content-Length exceeds the
 * visible parts by enough for another part.
 * @param {Request} request
 */
async function lacksPart(request) {
  const { headers } = request;
  const { fields, files } = await parsedForm(request, true);
  const isTrusted = files.length > 0 || showsFiles(request);
  if (!headers['content-length'] || headers['content-encoding']) return !isTrusted;

  const boundary = boundaryOf(headers['content-type'] ?? '') ?? '';
  const parts = [
    ...fields.map(({ name, value }) => ({ name, size: value.length })),
    ...files.map(({ name, fileName, size }) => ({ name, size: fileName.length + size })),
  ];
  const seen = parts.reduce((sum, part) => sum + lengthOf(boundary, part), 0);
  const unseen = Number(headers['content-length']) - seen - `--${boundary}--\r\n`.length;
  const slack = isTrusted ? SLACK_PER_PART * (parts.length + 1) : 0;
  return unseen > slack + lengthOf(boundary, { name: '', size: 0 });
}

/**
 * Whether the parser seems to have left only a part of the body on the request. Call this function
 * before the handler, which can change the body.
 * @param {Request} request
 */
async function isSeenInPart(request) {
  if (!hasOnlyParsedBody(request)) return false;
  const { body, headers } = request;
  const type = headers['content-type'] ?? '';
  if (body && /^multipart\//i.test(type)) return lacksPart(request);
  // Express 4 and AdonisJS leave an empty object if other code has read the body, as into a file.
  return !/json|urlencoded/i.test(type) && jsonOf(body ?? {}) === '{}';
}

module.exports = { isSeenInPart };
