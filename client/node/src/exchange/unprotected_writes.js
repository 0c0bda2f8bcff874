'use strict';
// Warns of write requests that have a key and succeed without having reached this package. No
// adapter runs for such a request, so we watch all requests of each HTTP server on which an adapter
// has run.
const { keysInForm, isForm } = require('../http/form.js');
const { warn } = require('../base/log.js');
const { nameOf, pageOf } = require('../base/route_name.js');

/** @typedef {import('./exchange.js').Shared} Shared */
/** @typedef {import('node:http').IncomingMessage} IncomingMessage */
/** @typedef {import('node:http').ServerResponse} ServerResponse */
/**
 * A request that we watch until its response has ended.
 * @typedef {object} WatchedRequest
 * @property {any} request the framework's request if we know it, and otherwise Node's
 * @property {Set<Shared>} watchers the instances of the package that watch the request. There is no
 *   warning if the rules of any instance exclude the route.
 * @property {boolean} hasReachedAdapter
 * @property {boolean} [isWrappedInFastify] whether the plugin has wrapped the handler of its route
 */

// The most instances of the package that watch one HTTP server. An application can call protect()
// any number of times, as for the pool of each tenant.
const WATCHERS_MAX = 20;

/** @type {WeakMap<object, Set<Shared>>} */
const watchersOfServers = new WeakMap();
/** @type {WeakMap<object, WatchedRequest>} The watched requests, by Node's request object. */
const watchedRequests = new WeakMap();
/**
 * The watched requests that are still running, by their Idempotency-Key. A framework can hand a
 * request on to another framework, as Express does to React Router, and the key is all that the two
 * request objects have in common.
 * @type {Map<string, Set<WatchedRequest>>}
 */
const watchedByKey = new Map();
/** @type {WeakSet<object>} Our middleware for Express, and the handlers that we have wrapped. */
const protectors = new WeakSet();

/**
 * Registers a middleware as ours, so that an Express route that contains it counts as protected.
 * @template {object} Middleware
 * @param {Middleware} middleware
 */
function asProtector(middleware) {
  protectors.add(middleware);
  return middleware;
}

/**
 * Whether a request's method can write. Other requests run as if this package was not there.
 * @param {{ method?: string }} request
 */
const isWrite = ({ method = '' }) => !['GET', 'HEAD', 'OPTIONS', 'TRACE'].includes(method);

/**
 * Notes that a request has reached an adapter of this package, and so needs no warning.
 * @param {Shared} shared
 * @param {import('../http/messages.js').Request} request
 */
function noteReachedAdapter(shared, request) {
  const own = watchedRequests.get(request.raw ?? request);
  const key = request.headers[shared.options.header] ?? '';
  for (const watched of own ? [own] : (watchedByKey.get(key) ?? []))
    watched.hasReachedAdapter = true;
}

/**
 * Notes that a wrapped Express handler has called next() instead of responding. The later handlers
 * may not be wrapped, so the request counts as unprotected again.
 * @param {object} request
 */
function passOn(request) {
  const watched = watchedRequests.get(request);
  if (watched) watched.hasReachedAdapter = false;
}

/**
 * Whether we can look up the rules for a request. If the option routes is a function, it expects
 * the request of Express or Fastify, and we may have only Node's.
 * @param {Shared} shared
 * @param {any} request
 */
const knowsRules = ({ hasRuleFunction }, request) =>
  !hasRuleFunction || Boolean(request.app ?? request.routeOptions);

/**
 * Whether the route that a request has reached is protected. The answer is 'unknown' in Koa and
 * Hono, which do not tell us their routes, and in NestJS, where a guard can respond inside of a
 * route before our interceptor runs.
 * @param {WatchedRequest} watched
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
 * Guesses whether a redirect comes from authentication middleware that sends the client to a login
 * page, which needs no warning. A form's handler redirects too, typically with 303, so on an
 * unknown route we take a 303 for the handler's.
 * @param {WatchedRequest} watched
 * @param {number} status
 */
function leadsToLogin(watched, status) {
  if (status < 300) return false;
  const route = routeOf(watched);
  return route === 'protected' || (route === 'unknown' && status !== 303);
}

/**
 * @param {WatchedRequest} watched
 * @param {ServerResponse} response
 */
async function warnIfUnprotected(watched, { statusCode, writableEnded }) {
  const { request, watchers, hasReachedAdapter } = watched;
  if (hasReachedAdapter || !writableEnded || statusCode > 303 || leadsToLogin(watched, statusCode))
    return;
  const seen = request.originalUrl ? request : { method: request.method, originalUrl: request.url };
  for (const shared of watchers) {
    if (!knowsRules(shared, request) || (await shared.rulesFor(seen)).exclude) return;
  }
  const [{ advice }] = watchers;
  const name = nameOf(request);
  warn(name, advice.notReached, pageOf(name, request));
}

/**
 * @param {IncomingMessage} raw
 * @param {ServerResponse} response
 * @param {string | undefined} key undefined for a form, whose hidden field is not parsed yet
 */
function beginWatch(raw, response, key) {
  /** @type {WatchedRequest} */
  const watched = { request: raw, watchers: new Set(), hasReachedAdapter: 'idempotency' in raw };
  watchedRequests.set(raw, watched);
  if (key) watchedByKey.set(key, (watchedByKey.get(key) ?? new Set()).add(watched));
  response.once('close', () => {
    const others = key ? watchedByKey.get(key) : undefined;
    others?.delete(watched);
    if (others?.size === 0) watchedByKey.delete(String(key));
    // Ignore errors: a function in the option routes may throw here, because it can rely on
    // middleware that this request has not passed.
    if (key || keysInForm(watched.request).length > 0)
      warnIfUnprotected(watched, response).catch(() => {});
  });
  return watched;
}

/**
 * Watches a write request until its response has ended, if it has a key or is a form.
 * @param {Shared} shared
 * @param {any} request of Node, Express or Fastify
 * @param {any} response of Node
 * @returns {WatchedRequest | undefined}
 */
function watchRequest(shared, request, response) {
  const key = request.headers?.[shared.options.header];
  if (!(key || isForm(request.headers?.['content-type'])) || !isWrite(request)) return undefined;
  const raw = request.routeOptions ? request.raw : request;
  const watched = watchedRequests.get(raw) ?? beginWatch(raw, response, key);
  watched.request = request;
  watched.watchers.add(shared);
  return watched;
}

/**
 * Watches all later requests of an HTTP server.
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

module.exports = {
  asProtector,
  isWrite,
  noteReachedAdapter,
  passOn,
  watchRequest,
  watchServer,
  watchServerOf,
};
