'use strict';
// Logs warnings, and errors on which a person has to act. It also makes text from clients safe to
// print.

const ROUTES_MAX = 200;
const LENGTH_MAX = 300;

/**
 * For each warning, the routes that have had it.
 * @type {Map<string, Set<string>>}
 */
const warned = new Map();
/** @type {WeakSet<object>} */
const loggedErrors = new WeakSet();

/**
 * A text that cannot begin a new line in a log, or control a terminal.
 * @param {unknown} text
 */
function printable(text) {
  return String(text).replace(/[\p{Cc}\u2028\u2029]/gu, encodeURIComponent);
}

/** @param {string} text */
const shown = (text) => printable(text).slice(0, LENGTH_MAX);

/** @param {string} text */
const quoted = (text) => JSON.stringify(shown(text));

/**
 * A request has no template until it reaches its route, so /orders/* and /orders/:id count as one.
 * @param {string} route
 */
const withoutParameterNames = (route) => shown(route).replace(/\/:\w+/g, '/*');

/**
 * Whether this warning would still be logged. Clients can make up paths, so each one has a limit.
 * @param {string} route
 * @param {string} text
 */
function isNews(route, text) {
  const routes = warned.get(text);
  return !routes || (routes.size < ROUTES_MAX && !routes.has(withoutParameterNames(route)));
}

/**
 * Warns once per route.
 * @param {string} route
 * @param {string} text
 * @param {string} [topic] makes texts that differ count as one warning
 */
function warn(route, text, topic = text) {
  if (!isNews(route, topic)) return;
  warned.set(topic, (warned.get(topic) ?? new Set()).add(withoutParameterNames(route)));
  process.emitWarning(`pg-idempotency: ${shown(route)} ${text}`);
}

/**
 * Logs an error that a person has to act on. It does not rely on the option onEvent, because a
 * function for metrics would drop the message.
 * @param {Error} error
 */
function logError(error) {
  loggedErrors.add(error);
  console.error(error.message);
  return error;
}

/** @param {any} error */
const isLogged = (error) => loggedErrors.has(error);

module.exports = { isLogged, isNews, logError, printable, quoted, shown, warn };
