'use strict';
// Warnings, and text from clients in the log.

const ROUTES_MAX = 200;
const LENGTH_MAX = 300;

/**
 * For each warning, the routes that have had it.
 * @type {Map<string, Set<string>>}
 */
const warned = new Map();

/**
 * A text that cannot begin a new line in a log, or control a terminal.
 * @param {unknown} text
 */
function printable(text) {
  return String(text).replace(/[\p{Cc}\u2028\u2029]/gu, encodeURIComponent);
}

/**
 * Most frameworks do not tell us the route, so the paths count as one if only their ids differ.
 * @param {string} route
 */
function withoutIds(route) {
  const isId = (/** @type {string} */ part) =>
    /^\d+$/.test(part) || (part.length >= 8 && /\d/.test(part));
  return route
    .split('/')
    .map((part) => (isId(part) ? ':id' : part))
    .join('/');
}

/**
 * Warns once per route. Clients can make up paths, so each warning has a limit.
 * @param {string} route
 * @param {string} text
 */
function warn(route, text) {
  const routes = warned.get(text) ?? new Set();
  warned.set(text, routes);
  const name = printable(route).slice(0, LENGTH_MAX);
  const key = withoutIds(name);
  if (routes.has(key) || routes.size === ROUTES_MAX) return;
  routes.add(key);
  process.emitWarning(`pg-idempotency: ${name} ${text}`);
}

module.exports = { printable, warn };
