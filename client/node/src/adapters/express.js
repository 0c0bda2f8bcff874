'use strict';
// The adapter for Express. It protects a handler, a router, or everything after a middleware.
const { Exchange, isProtected, isWrite } = require('../exchange/exchange.js');
const { keepReadable } = require('../http/body.js');
const { HeldResponse, afterEnd } = require('../http/held.js');
const { RecordedResponse } = require('../http/recorded.js');
const {
  asProtector,
  passOn,
  watchRequest,
  watchServerOf,
} = require('../exchange/unprotected_writes.js');

/** @typedef {import('../exchange/exchange.js').Shared} Shared */
/** @typedef {import('../http/messages.js').ExpressRequest} Request */
/** @typedef {import('../http/messages.js').NodeResponse} NodeResponse */
/** @typedef {(error?: any) => void} Next */
/** @typedef {(request: Request, response: NodeResponse, next: Next) => any} Middleware */
/** @typedef {{ method?: string, handle: Middleware }} Layer */

const ONLY_LAST_HANDLER =
  'is protected only in its last handler, so a retry runs the earlier handlers again, and they ' +
  'may write twice or refuse the retry. Replace idempotentRoutes() with protection.middleware in ' +
  'each route, right after its authentication and its body parser. Set claimEarly to false if ' +
  'those handlers only authenticate and check permissions.';
const NO_EARLY_CLAIM =
  'pg-idempotency: claimEarly can only be false, because an early claim can replay a response ' +
  'before the authentication. Put protection.middleware into each route instead, after its ' +
  'authentication, body parser and last change of user.';

/**
 * Begins to hold back a response, so that the client does not get it before it is stored.
 * @param {Exchange} exchange
 * @param {NodeResponse} response
 */
const heldFor = ({ hasOwnCommits }, response) =>
  hasOwnCommits ? new RecordedResponse(response) : new HeldResponse(response);

/**
 * @param {Shared} shared
 * @param {Middleware | undefined} handler if undefined, next() runs the later middleware
 * @param {Parameters<Middleware>} args
 * @param {(exchange: Exchange) => void} [onBegin]
 */
async function handle(shared, handler, [request, response, next], onBegin) {
  request.originalUrl ??= request.url; // plain node:http does not set originalUrl
  const whileReadable = keepReadable(request);
  const start = (/** @type {Next} */ done) =>
    whileReadable(() => (handler ? handler(request, response, done) : done()));
  const begun = Exchange.begin(shared, request);
  const exchange = begun instanceof Promise ? await begun : begun;
  onBegin?.(exchange);
  if (exchange.isLeftAlone) {
    afterEnd(response, (status) => exchange.endWithoutTransaction(status));
    return exchange.inScope(() => start(next));
  }
  const held = heldFor(exchange, response);
  // With own commits, a call of next() or an error after the handler's response goes straight to
  // Express, as it would without a key.
  const isOver = () => held instanceof RecordedResponse && held.isGiven;
  const final = await exchange.respond({
    held,
    run(resolve, reject) {
      if (!handler) return start(next);
      /** @type {Next} */
      const done = (error) => {
        if (isOver()) return next(error);
        if (!error || error === 'route' || error === 'router') return resolve();
        return reject(error);
      };
      start(done)?.then?.(undefined, (/** @type {unknown} */ error) =>
        isOver() ? next(error) : reject(error),
      );
    },
    fail: next,
    pass: () => next(),
    skip: (ours, done) => done(),
  });
  if (final !== 'passed') return held.send(final);
  held.release();
  passOn(request);
  return next();
}

/**
 * @param {Shared} shared
 * @param {Middleware} handler
 * @param {(exchange: Exchange) => void} [onBegin]
 */
function wrap(shared, handler, onBegin) {
  /** @type {Middleware} */
  const claiming = (request, response, next) => {
    watchServerOf(shared, request);
    if (isProtected() || !isWrite(request)) return handler(request, response, next);
    return handle(shared, handler, [request, response, next], onBegin).catch(next);
  };
  return asProtector(claiming);
}

/**
 * Builds the function idempotent(). Given a list of handlers, idempotent() wraps only the last one
 * that is not an error handler, so that the earlier middleware authenticates a retry before its
 * replay.
 * @param {Shared} shared
 * @returns {(handler: any) => any}
 */
function expressWrapper(shared) {
  return (given) => {
    if (typeof given === 'function') return wrap(shared, given);
    const handlers = [given].flat(Infinity);
    // A function with four parameters handles errors.
    const last = handlers.map((one) => one?.length < 4).lastIndexOf(true);
    if (last < 0 || handlers.some((one) => typeof one !== 'function'))
      throw new TypeError(
        'pg-idempotency: idempotent() needs a handler, a router or a list of them.',
      );
    return handlers.map((one, index) => (index === last ? wrap(shared, one) : one));
  };
}

/**
 * Finds the layers of an Express route that send the response: the last layer for each HTTP method.
 * A layer for all methods, as in route.all(authenticate).post(create), counts only if no other
 * layer follows it.
 * @param {Layer[]} handlers of a route
 */
function respondersOf(handlers) {
  const lastByMethod = new Map(handlers.map((layer) => [layer.method, layer]));
  return [...lastByMethod.values()].filter((layer) => layer.method || layer === handlers.at(-1));
}

/**
 * Whether a request can pass another handler of the route before it reaches this layer.
 * @param {Layer[]} handlers of a route
 * @param {Layer} layer
 */
const followsOthers = (handlers, layer) =>
  handlers
    .slice(0, handlers.indexOf(layer))
    .some(({ method }) => !method || method === layer.method);

/**
 * Watches each request of a router, to warn of writes that reach no wrapped handler. We cannot find
 * such routes in advance, because a middleware serves them or they are added later.
 * @param {Shared} shared
 * @param {any} router or an application
 */
function watchRouter(shared, router) {
  const { handle } = router;
  /** @type {Middleware} */
  router.handle = (request, response, next) => {
    watchRequest(shared, request, response);
    return handle.call(router, request, response, next);
  };
}

/**
 * Builds the function idempotentRoutes(), which wraps the last handler of each route. A route's own
 * middleware, such as its authentication, therefore runs before principal() and any replay.
 * @param {Shared} shared
 */
function routesWrapper(shared) {
  const wrapped = new WeakSet();

  /**
   * @param {{ stack: Layer[] }} route
   * @param {boolean} warns of handlers before the last one
   */
  function wrapRoute(route, warns) {
    const handlers = route.stack.filter(({ handle }) => handle.length < 4); // others handle errors
    for (const layer of respondersOf(handlers).filter((one) => !wrapped.has(one))) {
      wrapped.add(layer);
      const needsWarning = warns && followsOthers(handlers, layer);
      layer.handle = wrap(shared, layer.handle, (exchange) => {
        if (needsWarning && exchange.isKeyed) exchange.warn(ONLY_LAST_HANDLER);
      });
    }
  }

  /**
   * @param {any} router
   * @param {boolean} warns of handlers before the last one
   */
  function wrapRoutes(router, warns) {
    // The router of an application is "_router" in Express 4, and "router" in 5.
    const stack = router?.stack ?? (router?._router ?? router?.router)?.stack;
    if (!Array.isArray(stack))
      throw new TypeError('pg-idempotency: idempotentRoutes() needs an application or a router.');
    for (const { route, handle } of stack) {
      if (handle.stack) wrapRoutes(handle, warns);
      if (route?.stack) wrapRoute(route, warns);
    }
  }

  /**
   * @param {any} router
   * @param {{ claimEarly?: false }} [options]
   */
  return function idempotentRoutes(router, options) {
    const claimEarly = options?.claimEarly;
    if (claimEarly !== undefined && claimEarly !== false) throw new TypeError(NO_EARLY_CLAIM);
    wrapRoutes(router, claimEarly === undefined);
    if (!wrapped.has(router)) watchRouter(shared, router);
    wrapped.add(router);
    return router;
  };
}

/**
 * Builds the middleware that protects everything after it, such as a GraphQL server.
 * @param {Shared} shared
 * @returns {Middleware}
 */
const expressMiddleware = (shared) =>
  asProtector((request, response, next) => {
    watchServerOf(shared, request);
    if (isProtected() || !isWrite(request)) return next();
    return handle(shared, undefined, [request, response, next]).catch(next);
  });

module.exports = { expressMiddleware, expressWrapper, heldFor, routesWrapper };
