'use strict';
// Reads the headers that a handler has set on Node's ServerResponse, and writes those of a replay.

/** @typedef {import('../http/messages.js').Headers} Headers */
/** @typedef {import('../http/messages.js').NodeResponse} NodeResponse */

/**
 * Whether an ETag is the weak one that Express makes of each body: its length and its SHA-1. The
 * server may write the body in another way.
 * @param {unknown} etag
 * @param {Buffer | string} [body]
 */
function isETagOfExpress(etag, body = '') {
  const [, length] = /^W\/"([0-9a-f]+)-[A-Za-z0-9+/]{27}"$/.exec(String(etag)) ?? [];
  return parseInt(length, 16) === Buffer.byteLength(body);
}

/**
 * The headers that a handler has added to those that were there, except the length. The type
 * belongs to the body, whoever has set it.
 * @param {Record<string, unknown>} headers
 * @param {Record<string, unknown>} before
 */
function addedHeaders(headers, before) {
  /** @type {Headers} */
  const added = {};
  for (const [name, value] of Object.entries(headers)) {
    const wasThere = name in before && String(value) === String(before[name]);
    if (name === 'content-length' || (wasThere && name !== 'content-type')) continue;
    added[name] = Array.isArray(value) ? value.map(String) : String(value);
  }
  return added;
}

/**
 * A copy of the values of Set-Cookie, because Node and Fastify add to the array that they have.
 * @param {Record<string, unknown>} headers
 */
const cookiesIn = (headers) => [headers['set-cookie'] ?? []].flat().map(String);

/**
 * The headers of a replay, whose cookies must not displace those that earlier middleware has set.
 * @param {Headers} headers
 * @param {Record<string, unknown>} before
 * @returns {Headers}
 */
function withEarlierCookies(headers, before) {
  const earlier = before['set-cookie'];
  if (!earlier || !headers['Set-Cookie']) return headers;
  return { ...headers, 'Set-Cookie': [earlier, headers['Set-Cookie']].flat().map(String) };
}

/**
 * @param {NodeResponse} response
 * @param {import('node:http').OutgoingHttpHeaders} headers
 */
function setHeaders(response, headers) {
  for (const [name, value] of Object.entries(headers))
    response.setHeader(name, /** @type {string | number | string[]} */ (value));
}

/**
 * Leaves a response with these headers alone. Those that it has already keep their spelling.
 * @param {NodeResponse} response
 * @param {import('node:http').OutgoingHttpHeaders} headers with names in lower case
 */
function replaceHeaders(response, headers) {
  for (const name of response.getHeaderNames()) {
    // After a removal of Content-Length, Node would send even an empty body in chunks.
    if (!(name in headers)) response.removeHeader(name);
  }
  const changed = Object.entries(headers).filter(([name, old]) => response.getHeader(name) !== old);
  setHeaders(response, Object.fromEntries(changed));
}

/**
 * Takes the arguments of writeHead(), and sends nothing.
 * @param {NodeResponse} response
 * @param {number} status
 * @param {any[]} rest a reason, the headers, or both
 */
function applyHead(response, status, rest) {
  const headers = rest.at(-1);
  response.statusCode = status;
  if (Array.isArray(headers)) {
    // A name can occur several times, as Set-Cookie does.
    const names = headers.filter((name, index) => index % 2 === 0);
    for (const name of names) response.removeHeader(name);
    for (const [index, name] of names.entries()) {
      const [earlier, value] = [response.getHeader(name), headers[2 * index + 1]];
      response.setHeader(name, earlier === undefined ? value : [earlier, value].flat());
    }
  } else if (typeof headers === 'object' && headers !== null) {
    setHeaders(response, headers);
  }
}

/**
 * Node reads a file name as UTF-8 if it knows the length of the body at that moment, which changes
 * its bytes. So this writes such a head before the body, with the length last.
 * Returns the body to send.
 * @param {NodeResponse} response
 * @param {Buffer | string | undefined} body
 */
function keepFileName(response, body) {
  if (!body?.length) return undefined;
  if (!/[\x80-\xff]/.test(String(response.getHeader('Content-Disposition')))) return body;
  const length = response.getHeader('Content-Length');
  response.removeHeader('Content-Length');
  if (length) response.setHeader('Content-Length', length);
  response.writeHead(response.statusCode);
  return Buffer.from(body); // a string would make Node send the head as UTF-8
}

module.exports = {
  addedHeaders,
  cookiesIn,
  applyHead,
  isETagOfExpress,
  keepFileName,
  replaceHeaders,
  setHeaders,
  withEarlierCookies,
};
