'use strict';
// An application can be mounted below a path prefix that its own code does not know. These
// functions count the segments of that prefix, so that the option routes can match the path without
// it. A request that has never met the package lacks the member "asked", so its prefix is unknown.
const { segmentsOf } = require('../exchange/route.js');

/** @typedef {import('../exchange.js').Shared} Shared */

// A list of paths, a wildcard or an optional part leaves the number of segments open.
const HAS_VARIABLE_LENGTH = /[,?*+{(\\]/;

/** @param {string} [pattern] of a mount point */
const depthOf = (pattern = '') =>
  HAS_VARIABLE_LENGTH.test(pattern) ? 0 : segmentsOf(pattern).length;

/**
 * A router is part of its application, so the mount path of a router does not count.
 * @param {any} request
 */
const depthInExpress = ({ app }) => (typeof app?.path === 'function' ? depthOf(app.path()) : 0);

/**
 * koa-mount takes the prefix out of ctx.path.
 * @param {any} request
 */
function depthInKoa({ asked }) {
  const { mountPath, originalUrl, path } = asked?.[0] ?? {};
  return mountPath ? segmentsOf(originalUrl).length - segmentsOf(path).length : 0;
}

/**
 * The running route is our middleware, so its base path is that of the application that uses us.
 * @param {any} request
 */
function depthInHono({ asked }) {
  const req = asked?.[1].req;
  return depthOf(req?.matchedRoutes?.[req.routeIndex]?.basePath);
}

/**
 * Returns a copy whose rules also match the path below the prefix.
 * @param {Shared} shared
 * @param {(request: import('../http/messages.js').Request) => number} depthIn
 * @returns {Shared}
 */
const mounted = (shared, depthIn) => ({
  ...shared,
  rulesFor: (request) => shared.rulesFor(request, depthIn(request)),
});

module.exports = { depthInExpress, depthInHono, depthInKoa, depthOf, mounted };
