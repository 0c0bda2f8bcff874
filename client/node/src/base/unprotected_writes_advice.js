'use strict';
// The texts of the warnings about unprotected writes, with a remedy for each framework.

/** @typedef {{ lateUser: string, notReached: string }} Advice */

/** @param {string} remedy */
const lateUser = (remedy) =>
  'got an Idempotency-Key, which has no effect, because principal() found the user only after ' +
  `this package had run, so a retry writes again. ${remedy} If this route is a login, give it ` +
  'the rule exclude: true.';

/**
 * Builds the warning for a request that never reached this package. The text does not suggest the
 * rule exclude, because the route may be protected after all, and the rule would turn that off.
 * @param {string} remedy
 */
const notReached = (remedy) =>
  'got an Idempotency-Key, which has no effect, because its handler never met this package, so ' +
  `a retry writes again. ${remedy} But if earlier middleware has responded in place of a ` +
  'protected handler, as with a login page, nothing is wrong.';

const ASK_IN_PRINCIPAL = 'principal: async (request) => (await authenticate(request))?.id.';

const EXPRESS = {
  lateUser: lateUser(
    'Put this package behind your authentication: app.use(authenticate, protection). If each ' +
      "route authenticates for itself, add protection.middleware right after each route's " +
      'authentication and body parser instead. If the handler authenticates, let principal() ' +
      'call the same function: ' +
      ASK_IN_PRINCIPAL,
  ),
  notReached: notReached(
    'If a middleware serves this route, wrap it, behind its authentication: ' +
      "app.use('/api', authenticate, protection.idempotent(handler)). With " +
      'express-openapi-validator, let operationHandlers.resolver return ' +
      'protection.idempotent(handler). Add any other route after app.use(protection), or before ' +
      'protection.idempotentRoutes(app), which a mounted application needs for itself.',
  ),
};

const NEST = {
  lateUser: lateUser(
    'Authenticate in a guard, because guards run before the interceptor, or let principal() ' +
      `call the same function: ${ASK_IN_PRINCIPAL}`,
  ),
  notReached: notReached(
    'Call app.useGlobalInterceptors(protection.interceptor). If no controller serves this ' +
      "route, put the middleware in front of it: app.use('/path', express.json(), authenticate, " +
      'protection).',
  ),
};

const FASTIFY = {
  lateUser: lateUser(
    "Authenticate in a hook: app.addHook('preHandler', authenticate). The guards of NestJS run " +
      'inside the handler, so there, let principal() call the same function as your guard: ' +
      ASK_IN_PRINCIPAL,
  ),
  notReached: notReached(
    'Write "await app.register(protection.fastify)" before your routes, and outside of other ' +
      'plugins. If a hook or a middleware responds, move its work into a route.',
  ),
};

const KOA = {
  lateUser: lateUser(
    'Put this package behind your authentication: app.use(authenticate).use(protection.koa). If ' +
      'each route authenticates for itself, export this in place of that middleware instead: ' +
      '(ctx, next) => authenticate(ctx, () => protection.koa(ctx, next)).',
  ),
  notReached: notReached(
    'Put protection.koa between the authentication of this route and its handler: ' +
      "router.post('/path', authenticate, protection.koa, handler).",
  ),
};

const HONO = {
  lateUser: lateUser(
    'Put this package behind your authentication: app.use(authenticate, protection.hono), or ' +
      "for one route app.post('/path', authenticate, protection.hono, handler).",
  ),
  notReached: notReached(
    'Add this route after app.use(protection.hono), or give it the middleware: ' +
      "app.post('/path', authenticate, protection.hono, handler).",
  ),
};

const WEB = {
  lateUser: lateUser(
    'Authenticate before keyed() runs, or let principal() call the same function as your ' +
      `handler: ${ASK_IN_PRINCIPAL}`,
  ),
  notReached: notReached('Wrap its handler: protection.keyed(handler).'),
};

/** @type {Record<'express' | 'nest' | 'fastify' | 'koa' | 'hono' | 'web', Advice>} */
const ADVICE = { express: EXPRESS, nest: NEST, fastify: FASTIFY, koa: KOA, hono: HONO, web: WEB };

module.exports = { ADVICE };
