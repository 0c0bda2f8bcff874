'use strict';
// Names the writes with a key that succeed without having met the package. No adapter runs for such
// a request, so this follows the requests of each HTTP server on which an adapter has run.
const { keysInForm, isForm } = require('../http/form.js');
const { warn } = require('../log.js');
const { nameOf, pageOf } = require('./route_name.js');

/** @typedef {import('../exchange.js').Shared} Shared */
/** @typedef {import('node:http').IncomingMessage} IncomingMessage */
/** @typedef {import('node:http').ServerResponse} ServerResponse */
/**
 * A request that is being followed.
 * @typedef {object} Visit
 * @property {any} request that of the framework if we know it, and else that of Node
 * @property {Set<Shared>} watchers each of them can exclude the route
 * @property {boolean} hasMet
 * @property {boolean} [isWrappedInFastify] whether the plugin has wrapped the handler of its route
 */

// An application can call protect() again and again, as for the pool of each tenant.
const WATCHERS_MAX = 20;

/** @type {WeakMap<object, Set<Shared>>} */
const watchersOfServers = new WeakMap();
/** @type {WeakMap<object, Visit>} By the request of Node. */
const visits = new WeakMap();
/**
 * The open visits by their key. A framework can hand a request on to another one, as Express does
 * to React Router, and the key is all that both requests have in common.
 * @type {Map<string, Set<Visit>>}
 */
const visitsWithKey = new Map();
/** @type {WeakSet<object>} Our middleware for Express, and the handlers that we have wrapped. */
const protectors = new WeakSet();

/**
 * Notes that a function protects each route of Express that has it.
 * @template {object} Middleware
 * @param {Middleware} middleware
 */
function asProtector(middleware) {
  protectors.add(middleware);
  return middleware;
}

/**
 * Whether a request writes. Others run as if this package was not there.
 * @param {{ method?: string }} request
 */
const isWrite = ({ method = '' }) => !['GET', 'HEAD', 'OPTIONS', 'TRACE'].includes(method);

/**
 * Notes that a request has met the package.
 * @param {Shared} shared
 * @param {import('../http/messages.js').Request} request
 */
function meet(shared, request) {
  const own = visits.get(request.raw ?? request);
  const key = request.headers[shared.options.header] ?? '';
  for (const visit of own ? [own] : (visitsWithKey.get(key) ?? [])) visit.hasMet = true;
}

/**
 * Notes that a wrapped handler of Express has left a request to others, which may not be wrapped.
 * @param {object} request
 */
function passOn(request) {
  const visit = visits.get(request);
  if (visit) visit.hasMet = false;
}

/**
 * Whether the function in the option routes can be asked, which expects the framework's request.
 * @param {Shared} shared
 * @param {any} request
 */
const knowsRules = ({ hasRuleFunction }, request) =>
  !hasRuleFunction || Boolean(request.app ?? request.routeOptions);

/**
 * What we know of the route that a request has reached. Koa and Hono do not tell us their routes,
 * and in NestJS a guard responds inside of a route that the interceptor may protect.
 * @param {Visit} visit
 * @returns {'protected' | 'unprotected' | 'unknown'}
 */
function routeOf({ request: { method, route, routeOptions }, watchers, isWrappedInFastify }) {
  if (routeOptions?.url) return isWrappedInFastify ? 'protected' : 'unprotected';
  /** @type {{ method?: string, handle: object }[] | undefined} */
  const stack = route?.stack;
  if (!stack) return 'unknown';
  const layers = stack.filter((layer) => !layer.method || layer.method === method.toLowerCase());
  if (layers.some(({ handle }) => protectors.has(handle))) return 'protected';
  return [...watchers].some(({ hasGuards }) => hasGuards) ? 'unknown' : 'unprotected';
}

/**
 * Whether we take a response for that of an authentication, which sends the client to a login. A
 * form's handler redirects too, and with 303 more often than an authentication does.
 * @param {Visit} visit
 * @param {number} status
 */
function leadsToLogin(visit, status) {
  if (status < 300) return false;
  const route = routeOf(visit);
  return route === 'protected' || (route === 'unknown' && status !== 303);
}

/**
 * @param {Visit} visit
 * @param {ServerResponse} response
 */
async function warnIfMissed(visit, { statusCode, writableEnded }) {
  const { request, watchers, hasMet } = visit;
  if (hasMet || !writableEnded || statusCode > 303 || leadsToLogin(visit, statusCode)) return;
  const seen = request.originalUrl ? request : { method: request.method, originalUrl: request.url };
  for (const shared of watchers) {
    if (!knowsRules(shared, request) || (await shared.rulesFor(seen)).exclude) return;
  }
  const [{ advice }] = watchers;
  const name = nameOf(request);
  warn(name, advice.neverMet, pageOf(name, request));
}

/**
 * @param {IncomingMessage} raw
 * @param {ServerResponse} response
 * @param {string | undefined} key none for a form, whose hidden field no parser has read yet
 */
function beginVisit(raw, response, key) {
  /** @type {Visit} */
  const visit = { request: raw, watchers: new Set(), hasMet: 'idempotency' in raw };
  visits.set(raw, visit);
  if (key) visitsWithKey.set(key, (visitsWithKey.get(key) ?? new Set()).add(visit));
  response.once('close', () => {
    const others = key ? visitsWithKey.get(key) : undefined;
    others?.delete(visit);
    if (others?.size === 0) visitsWithKey.delete(String(key));
    // The function in the option routes may need what only middleware before ours provides.
    if (key || keysInForm(visit.request).length > 0) warnIfMissed(visit, response).catch(() => {});
  });
  return visit;
}

/**
 * Follows one request to its end, if it can have a key.
 * @param {Shared} shared
 * @param {any} request of Node, Express or Fastify
 * @param {any} response of Node
 * @returns {Visit | undefined}
 */
function watchRequest(shared, request, response) {
  const key = request.headers?.[shared.options.header];
  if (!(key || isForm(request.headers?.['content-type'])) || !isWrite(request)) return undefined;
  const raw = request.routeOptions ? request.raw : request;
  const visit = visits.get(raw) ?? beginVisit(raw, response, key);
  visit.request = request;
  visit.watchers.add(shared);
  return visit;
}

/**
 * Follows all later requests of a server.
 * @param {Shared} shared
 * @param {any} server none if a test or a serverless platform calls the application
 */
function watchServer(shared, server) {
  if (typeof server?.prependListener !== 'function') return;
  const known = watchersOfServers.get(server);
  if (known) {
    if (known.size < WATCHERS_MAX) known.add(shared);
    return;
  }
  const watchers = new Set([shared]);
  watchersOfServers.set(server, watchers);
  /** @type {(request: IncomingMessage, response: ServerResponse) => void} */
  const onRequest = (request, response) => {
    for (const watcher of watchers) watchRequest(watcher, request, response);
  };
  server.prependListener('request', onRequest);
}

/**
 * @param {Shared} shared
 * @param {any} request of Node
 */
const watchServerOf = (shared, request) => watchServer(shared, request?.socket?.server);

module.exports = { asProtector, isWrite, meet, passOn, watchRequest, watchServer, watchServerOf };
