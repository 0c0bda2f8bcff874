'use strict';
// Finds out whether a parser has kept a part of a body to itself, such as the files of an upload.
// The fingerprint then lacks that part, so a request with another file would get a replay.
const { boundaryOf } = require('../fingerprint/parts.js');
const { hasOnlyParsedBody } = require('../http/body.js');
const { isFieldOfFastify, jsonOf, parsedForm } = require('../http/parsed.js');

/** @typedef {import('../http/messages.js').Request} Request */

// What a client can add to a part without sending more content, such as its type. It is also more
// than a browser sends for a file input that was left empty.
const SLACK_PER_PART = 200;

/**
 * The fewest bytes in which a client can send one part of an upload.
 * @param {string} boundary
 * @param {{ name: string, size: number }} part
 */
const lengthOf = (boundary, { name, size }) =>
  `--${boundary}\r\nContent-Disposition: form-data; name="${name}"\r\n\r\n\r\n`.length + size;

/**
 * Whether the parser would show us a file: multer, formidable or @fastify/multipart. The body of
 * multer has no prototype.
 * @param {any} request
 */
const showsFiles = ({ body, files }) =>
  typeof files === 'object' ||
  Object.getPrototypeOf(body) === null ||
  Object.values(body).flat().some(isFieldOfFastify);

/**
 * Whether the parts that we see leave room for one more in the length of the upload.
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
 * Call it before the handler, which can change the body.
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
