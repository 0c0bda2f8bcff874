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
 * A framework may not have told us the route, so the names count as one if only their ids differ.
 * @param {string} route
 */
function withoutIds(route) {
  const isId = (/** @type {string} */ part) =>
    /^(\d+|:\w+)$/.test(part) || (part.length >= 8 && /\d/.test(part));
  return route
    .split('/')
    .map((part) => (isId(part) ? ':id' : part))
    .join('/');
}

/** @param {string} route */
const shown = (route) => printable(route).slice(0, LENGTH_MAX);

/**
 * Whether this warning would still be logged. Clients can make up paths, so each one has a limit.
 * @param {string} route
 * @param {string} text
 */
function isNews(route, text) {
  const routes = warned.get(text);
  return !routes || (routes.size < ROUTES_MAX && !routes.has(withoutIds(shown(route))));
}

/**
 * Warns once per route.
 * @param {string} route
 * @param {string} text
 */
function warn(route, text) {
  if (!isNews(route, text)) return;
  warned.set(text, (warned.get(text) ?? new Set()).add(withoutIds(shown(route))));
  process.emitWarning(`pg-idempotency: ${shown(route)} ${text}`);
}

module.exports = { isNews, printable, warn };
