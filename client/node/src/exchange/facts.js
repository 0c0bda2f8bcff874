'use strict';
// Describes a handler's response for idempotency_close. PostgreSQL may log those arguments, so it
// gets the headers and the body only sealed, and stand-ins for what its decisions depend on.
const { isUuid } = require('../base/key.js');
const { cookiesOf, documentOf } = require('./responses.js');

/** @typedef {import('../http/messages.js').Headers} Headers */
/** @typedef {import('../http/messages.js').Response} Response */
/**
 * @typedef {object} Facts
 * @property {import('./store.js').Closing} response
 * @property {Buffer} [body]
 * @property {Headers} [ourHeaders] those that we add to the response once it is stored. For a
 *   one-time secret, the reply of idempotency_close has them.
 */

const JSON_SIZE_MAX = 1024 * 1024;
/** PostgreSQL does not store a 409 with this code, which a handler has got from another service. */
const IN_PROGRESS = Buffer.from('{"code":"request_in_progress"}');
/** These headers belong to one connection, one browser or one request, so a replay omits them. */
const NOT_REPLAYED = new RegExp(
  '^(connection|content-length|correlation-id|date|keep-alive|retry-after|server|set-cookie|' +
    'trailer|transfer-encoding|upgrade|x-powered-by|(x-)?ratelimit.*)$',
);

/** @param {string | string[]} value of a header */
const joined = (value) => (Array.isArray(value) ? value.join(', ') : String(value ?? ''));

/** @param {any} document */
const resourceIdOf = (document) => (isUuid(document?.id) ? document.id.toLowerCase() : undefined);

/**
 * Tells PostgreSQL only whether a response is a page.
 * @param {string} type
 */
const standInForType = (type) => (/^(text\/html|application\/xhtml)/.test(type) ? 'text/html' : '');

/**
 * Tells PostgreSQL only whether a redirect leads to the same route with a query.
 * @param {string} location
 * @param {string} action
 */
function standInForLocation(location, action) {
  const pathBeforeQuery = /^(?:[a-z]+:\/\/[^/?]*)?([^?]*)\?/.exec(location)?.[1];
  return ['', action.split(' ')[1] ?? ''].some((path) => path === pathBeforeQuery) ? '?' : '/';
}

/**
 * @param {Response} response
 * @param {string | undefined} template the option location
 * @param {string | undefined} resourceId
 */
function ourHeadersFor({ status, headers }, template, resourceId) {
  /** @type {Headers} */
  const ours = {};
  if (!('cache-control' in headers)) ours['Cache-Control'] = 'no-store';
  if (status === 201 && template && resourceId && !('location' in headers)) {
    // In Node, each character of a header is a byte.
    ours.Location = Buffer.from(template.replaceAll('{resource_id}', resourceId)).toString(
      'latin1',
    );
  }
  return ours;
}

/**
 * The headers that a replay gets. Of the cookies, those are only the ones that the route names.
 * @param {Headers} headers
 * @param {readonly string[]} [replayCookies]
 * @returns {[string, string][]}
 */
function headersToSeal(headers, replayCookies = []) {
  /** @type {[string, string][]} */
  const pairs = [];
  for (const [name, value] of Object.entries(headers)) {
    if (!NOT_REPLAYED.test(name.toLowerCase())) pairs.push([name.toLowerCase(), joined(value)]);
  }
  for (const cookie of cookiesOf({ headers })) {
    if (replayCookies.includes(cookie.split('=')[0].trim())) pairs.push(['set-cookie', cookie]);
  }
  return pairs;
}

/**
 * @param {Response} response
 * @param {import('./exchange.js').KeyedParts} parts
 * @returns {Facts}
 */
function factsOf(response, { route, sealing, opening }) {
  const { status, headers, body: content = '' } = response;
  const body = Buffer.isBuffer(content) ? content : Buffer.from(content);
  const type = joined(headers['content-type'] ?? '');
  const mayBeJson = body.length <= JSON_SIZE_MAX && (type === '' || type.includes('json'));
  const document = mayBeJson && body.length > 0 ? documentOf({ body }) : undefined;

  /** @type {Headers} */
  const standIns = { 'content-type': standInForType(type) };
  if (status >= 300 && status < 400 && 'location' in headers)
    standIns.location = standInForLocation(joined(headers.location), opening.action);
  const facts = {
    status,
    temporary: isTemporary(status, route.rules),
    headers: standIns,
    resource_id: resourceIdOf(document),
  };

  const ourHeaders = ourHeadersFor(response, opening.location, facts.resource_id);
  if (response.isIncomplete) return { response: { ...facts, incomplete: true }, ourHeaders };
  if (status === 409 && document?.code === 'request_in_progress')
    return { response: facts, body: IN_PROGRESS, ourHeaders };
  const pairs = headersToSeal({ ...headers, ...ourHeaders }, route.rules.replayCookies);
  const sealed = sealing.sealResponse(status, { headers: pairs, body });
  return { response: { ...facts, size: body.length }, body: sealed, ourHeaders };
}

/**
 * A response with a one-time secret is never replayed, so PostgreSQL does not even get it sealed.
 * @param {Response} response
 * @param {import('../index.js').Rules} rules
 * @returns {Facts}
 */
function factsOfOneTimeSecret(response, rules) {
  const { status, headers, isIncomplete } = response;
  return {
    response: {
      status,
      temporary: isTemporary(status, rules),
      headers: headers.location ? { location: '' } : {},
      secret: true,
      resource_id: resourceIdOf(documentOf(response)),
      incomplete: isIncomplete || undefined,
    },
  };
}

/**
 * @param {number} status
 * @param {import('../index.js').Rules} rules
 */
function isTemporary(status, { temporaryStatuses }) {
  return temporaryStatuses?.includes(status) || undefined;
}

module.exports = {
  factsOf,
  factsOfOneTimeSecret,
  headersToSeal,
  standInForLocation,
  standInForType,
};
