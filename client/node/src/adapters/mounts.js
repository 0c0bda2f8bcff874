'use strict';
// Counts the segments of the path prefix below which an application is mounted. The application's
// own code does not know that prefix, so patterns in the option routes also match the path without
// it. In Koa and Hono, the prefix is known only for a request that has reached our middleware,
// which builds the stand-in with the member idempotencyOriginal.
const { segmentsOf } = require('../exchange/route.js');
const { remainingRoutes } = require('./hono.js');

/** @typedef {import('../exchange/exchange.js').Shared} Shared */

// A mount point with a list of paths, a wildcard or an optional part has no fixed number of
// segments.
const HAS_VARIABLE_LENGTH = /[,?*+{(\\]/;

/** @param {string} [pattern] of a mount point */
const depthOf = (pattern = '') =>
  HAS_VARIABLE_LENGTH.test(pattern) ? 0 : segmentsOf(pattern).length;

/**
 * Counts the segments of an Express application's mount path. The mount path of a router does not
 * count, because a router is part of its application.
 * @param {any} request
 */
const depthInExpress = ({ app }) => (typeof app?.path === 'function' ? depthOf(app.path()) : 0);

/**
 * Counts the segments of the prefix in Koa. koa-mount removes the prefix from ctx.path, but not
 * from ctx.originalUrl.
 * @param {any} request
 */
function depthInKoa({ idempotencyOriginal: original }) {
  const { mountPath, originalUrl, path } = original?.[0] ?? {};
  return mountPath ? segmentsOf(originalUrl).length - segmentsOf(path).length : 0;
}

/**
 * Counts the segments of the prefix in Hono. The running route is our own middleware, so its
 * basePath is the prefix of the application that uses the middleware.
 * @param {any} request
 */
function depthInHono({ idempotencyOriginal: original }) {
  return depthOf(remainingRoutes(original?.[1].req)?.[0]?.basePath);
}

/**
 * Returns a copy of `shared` whose route patterns also match the path without the prefix.
 * @param {Shared} shared
 * @param {(request: import('../http/messages.js').Request) => number} depthIn
 * @returns {Shared}
 */
const mounted = (shared, depthIn) => ({
  ...shared,
  rulesFor: (request) => shared.rulesFor(request, depthIn(request)),
});

module.exports = { depthInExpress, depthInHono, depthInKoa, depthOf, mounted };
