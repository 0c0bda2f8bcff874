'use strict';
// Reads the headers that a handler has set on Node's ServerResponse, and writes those of a replay.

/** @typedef {import('./messages.js').Headers} Headers */
/** @typedef {import('./messages.js').NodeResponse} NodeResponse */

/**
 * Returns the headers that a handler has added or changed, without Content-Length. Content-Type is
 * always included, whoever has set it, because it describes the body.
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
 * Returns a copy of the values of Set-Cookie, because Node and Fastify append to the original
 * array.
 * @param {Record<string, unknown>} headers
 */
const cookiesIn = (headers) => [headers['set-cookie'] ?? []].flat().map(String);

/**
 * Returns the headers of a replay, with the cookies of earlier middleware added to Set-Cookie.
 * Otherwise the replay's cookies would replace them.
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
 * Replaces all headers of a response with the given ones. A header that does not change keeps the
 * capitalization of its name.
 * @param {NodeResponse} response
 * @param {import('node:http').OutgoingHttpHeaders} headers with names in lower case
 */
function replaceHeaders(response, headers) {
  for (const name of response.getHeaderNames()) {
    // Remove only what has to go. Once Content-Length has been removed, Node would send even an
    // empty body in chunks.
    if (!(name in headers)) response.removeHeader(name);
  }
  const changed = Object.entries(headers).filter(([name, old]) => response.getHeader(name) !== old);
  setHeaders(response, Object.fromEntries(changed));
}

/**
 * Applies the arguments of writeHead() to the response, but sends nothing.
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
 * Protects a non-ASCII file name in Content-Disposition. If Node already knows the body's length
 * when it writes that header, it decodes the name as UTF-8, which changes its bytes. So this
 * function writes the headers before the body, with Content-Length last. Returns the body to send.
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
  keepFileName,
  replaceHeaders,
  setHeaders,
  withEarlierCookies,
};
