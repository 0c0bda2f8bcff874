'use strict';
// Express: a handler or a router runs in the transaction of its request.
const { Exchange, isWrite } = require('./exchange.js');
const { HeldResponse, afterEnd } = require('./held.js');
const { isInside } = require('./transaction.js');

/** @typedef {import('./exchange.js').Shared} Shared */
/** @typedef {(error?: any) => void} Next */
/** @typedef {(request: any, response: any, next: Next) => any} Middleware */

/**
 * @param {Shared} shared
 * @param {Middleware} handler
 * @param {Parameters<Middleware>} args
 */
async function handle(shared, handler, [request, response, next]) {
  const { url, baseUrl, params } = request;
  const exchange = await Exchange.begin(shared, request);
  if (!exchange.needsTransaction) {
    afterEnd(response, (status) => exchange.endWithoutTransaction(status));
    return handler(request, response, next);
  }
  const held = new HeldResponse(response, exchange.isKeyed);
  const final = await exchange.respond({
    held,
    run(resolve, reject) {
      Object.assign(request, { url, baseUrl, params }); // as they were before a router changed them
      /** @type {Next} */
      const done = (error) =>
        !error || error === 'route' || error === 'router' ? resolve() : reject(error);
      handler(request, response, done)?.then?.(undefined, reject);
    },
    fail: next,
    pass: () => next(),
    skip: (ours, done) => done(),
  });
  if (final) return held.send(final);
  held.release();
  return next();
}

/**
 * Returns idempotent().
 * @param {Shared} shared
 * @returns {(handler: Middleware) => Middleware}
 */
const expressWrapper = (shared) => (handler) => (request, response, next) => {
  if (isInside() || !isWrite(request)) return handler(request, response, next);
  return handle(shared, handler, [request, response, next]).catch(next);
};

module.exports = { expressWrapper };
