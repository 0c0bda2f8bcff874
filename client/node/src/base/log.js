'use strict';
// Logs warnings, and errors on which a person has to act. It also makes text from clients safe to
// print.

const ROUTES_MAX = 200;
const PAGES_MAX = 200;
const LENGTH_MAX = 300;

/**
 * For each warning, the routes that have had it.
 * @type {Map<string, Set<string>>}
 */
const warned = new Map();
/**
 * For each warning, the pages of catch-all routes that have had it. They have their own limit, so
 * that they cannot silence other routes.
 * @type {Map<string, Set<string>>}
 */
const warnedPages = new Map();
/** @type {WeakSet<object>} */
const loggedErrors = new WeakSet();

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

/** @param {string} text */
const shown = (text) => printable(text).slice(0, LENGTH_MAX);

/** @param {string} text */
const quoted = (text) => JSON.stringify(shown(text));

/**
 * @param {Set<string> | undefined} known
 * @param {string} name
 * @param {number} max
 */
const hasRoomFor = (known, name, max) => !known || (known.size < max && !known.has(name));

/**
 * @param {string} route
 * @param {string} page
 */
const withPage = (route, page) => `${shown(route)} (path ${shown(page)})`;

/**
 * Whether this warning would still be logged. Clients can make up paths, so each one has a limit.
 * @param {string} route
 * @param {string} text
 * @param {string} [page]
 */
function isNews(route, text, page) {
  if (hasRoomFor(warned.get(text), withoutIds(shown(route)), ROUTES_MAX)) return true;
  return page !== undefined && hasRoomFor(warnedPages.get(text), withPage(route, page), PAGES_MAX);
}

/**
 * @param {Map<string, Set<string>>} known
 * @param {{ text: string, name: string, max: number }} warning
 */
function remember(known, { text, name, max }) {
  const names = known.get(text) ?? new Set();
  if (names.size < max) known.set(text, names.add(name));
}

/**
 * Warns once per route, or once per page if the route serves many.
 * @param {string} route
 * @param {string} text
 * @param {string} [page] from pageOf()
 * @param {string} [topic] makes texts that differ count as one warning
 */
function warn(route, text, page, topic = text) {
  if (!isNews(route, topic, page)) return;
  const subject = page === undefined ? shown(route) : withPage(route, page);
  remember(warned, { text: topic, name: withoutIds(shown(route)), max: ROUTES_MAX });
  if (page !== undefined) remember(warnedPages, { text: topic, name: subject, max: PAGES_MAX });
  process.emitWarning(`pg-idempotency: ${subject} ${text}`);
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
