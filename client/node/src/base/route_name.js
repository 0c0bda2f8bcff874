'use strict';
// Names a route for the log, such as "POST /orders/:id". The name is a valid pattern for the option
// routes, so that an operator can copy it into a rule.
const { unescape } = require('node:querystring');

// Matches what surrounds the path in a request target: scheme and host, query, and fragment.
// Routers also serve a target that has a host or a fragment.
const AROUND_PATH = /^[a-z]+:\/\/[^/?#]*|[?#].*/gis;
// Matches a parameter's constraint in Express 4, Fastify and Hono, such as (\d+) in :id(\d+).
const CONSTRAINT = /(?<=:\w+)(\(.*?\)|\{[^/.].*?\})(?=\/|$)/g;
// A pattern with an optional part or a wildcard.
const HAS_VARIABLE_LENGTH = /[?*+{]/;
// A pattern that ends with a wildcard, and has a segment before it.
const WITH_REST = /^(.*[^/])\/+(?:\*\w*|\{\*\w+\})$/;
// Matches a parameter such as :id, but not a literal colon, which is \: in Express and :: in
// Fastify.
const HAS_PARAMETER = /(?<![\\:]):\w/;
// Matches the characters that the option routes would refuse in a pattern, or would take for a
// parameter.
const SPECIAL = /^[:{<]|[*\s]/g;
const EMAIL_ADDRESS = /\w(@|%40)\w/;
// Matches a word, an acronym or a number. A random token splits into many short such pieces.
const PIECE = /[A-Z]?[a-z]+|[A-Z]+(?![a-z])|\d+/g;
// Matches names such as "addTagToPost" and "v1beta2", which have short pieces but are not random.
const CAMEL_CASE_OR_VERSION = /^([a-z]{3,}([A-Z][a-z]+)+|v\d+[a-z]+\d)$/;
// Matches one word of a slug, such as "contact", "über" or "v2".
const SLUG_WORD = /^[\p{Ll}\p{Lo}\p{M}]{0,15}\d{0,2}$/u;
const SECRET_PARAMETER = /^:\w*(code|hash|key|password|secret|signature|token)/i;

/** @param {string} path */
const split = (path) => path.split('/').filter(Boolean);

/**
 * The segments of a request's path, as the client has sent them.
 * @param {string} target
 */
const sentSegmentsOf = (target) => split(target.replace(AROUND_PATH, ''));

/**
 * Whether a text looks like a random token: it changes between lower case, upper case and digits
 * more often than words do, or has a run of more than 24 letters or digits.
 * @param {string} text
 */
function looksRandom(text) {
  const pieces = text.match(PIECE) ?? [];
  if (pieces.some((piece) => piece.length > 24)) return true;
  const changes = pieces.length - (text.match(/[a-z\d]+/gi) ?? []).length;
  return changes >= 3 && text.length / (changes + 1) < (text.length >= 16 ? 4.2 : 2.7);
}

/**
 * Whether a segment of a path is an id. The test is strict, because a rule that had :id in place of
 * a fixed segment such as "oauth2" would cover other routes too.
 * @param {string} segment
 */
function isId(segment) {
  if (/^\d+$/.test(segment) || EMAIL_ADDRESS.test(segment)) return true;
  if (segment.length >= 12 && segment.replace(/\D/g, '').length >= 3) return true;
  return !CAMEL_CASE_OR_VERSION.test(segment) && looksRandom(segment.replace(/%../g, '-'));
}

/**
 * Guesses the pattern for a segment for which the framework has none: ":id" if the segment looks
 * like an id, and otherwise the segment itself, with special characters percent-encoded.
 * @param {string} segment
 */
function guessed(segment) {
  if (isId(segment)) return ':id';
  return segment.replace(SPECIAL, (sign) =>
    Buffer.from(sign).toString('hex').replace(/../g, '%$&'),
  );
}

/**
 * @param {string} part of the framework's pattern
 * @param {string} segment of the path
 * @returns {string | undefined} nothing if the pattern belongs to another route
 */
function translated(part, segment) {
  if (/^:\w+$/.test(part)) return part;
  if (HAS_PARAMETER.test(part)) return '*';
  const literal = part.replace(/[\\:]:/g, ':');
  return literal.toLowerCase() === segment.toLowerCase() ? literal : undefined;
}

/**
 * Matches a framework's pattern against the end of the path, because the pattern can lack its mount
 * path. Returns the segments of the route's name.
 * @param {unknown} pattern
 * @param {string[]} segments
 * @returns {string[] | undefined} nothing if the pattern does not fit
 */
function fitted(pattern, segments) {
  if (typeof pattern !== 'string') return undefined;
  const plain = pattern.replace(CONSTRAINT, '');
  const parts = split(plain);
  const depth = segments.length - parts.length;
  if (HAS_VARIABLE_LENGTH.test(plain) || depth < 0) return undefined;
  const own = parts.map((part, index) => translated(part, segments[depth + index]));
  if (own.includes(undefined)) return undefined;
  return [...segments.slice(0, depth).map(guessed), ...own.map(String)];
}

/**
 * Matches a pattern that ends with a wildcard, such as /files/*, against the start of the path. A
 * pattern that is only a wildcard does not count, because it stands for a whole application, whose
 * routes need names of their own.
 * @param {unknown} pattern
 * @param {string[]} segments
 */
function fittedWithRest(pattern, segments) {
  const [, start] = WITH_REST.exec(String(pattern)) ?? [];
  if (!start) return undefined;
  return fitted(start, segments.slice(0, split(start).length))?.concat('**');
}

/**
 * Rebuilds a pattern from a path and the values of its parameters: /orders/7 and { id: '7' } give
 * /orders/:id. SvelteKit, React Router, Next.js and Express's mount paths tell us only the values.
 * @param {unknown} parameters
 * @param {string} path
 */
function patternWith(parameters, path) {
  const left = Object.entries(parameters ?? {});
  const partOf = (/** @type {string} */ segment) => {
    const index = left.findIndex(([, value]) => encodeURIComponent(value) === segment);
    if (index < 0) return guessed(segment);
    const [[name]] = left.splice(index, 1);
    return /^\w+$/.test(name) ? `:${name}` : ':id';
  };
  return `/${split(path).reverse().map(partOf).reverse().join('/')}`;
}

/**
 * Searches an Express router for the pattern of a route. A request does not know the patterns of
 * its mount paths, and knows its route only after it has reached that route.
 * @param {any[]} stack of the router
 * @param {string} path below its mount path
 * @param {(route: any) => boolean} isWanted
 * @returns {string[] | undefined} the patterns of the route, with the mount paths before them
 */
function search(stack, path, isWanted) {
  for (const original of stack) {
    // In older versions, match() returns true, and writes its result into the layer.
    const layer = Object.create(original);
    const result = layer.match(path);
    if (!result) continue;
    const match = result === true ? layer : result;
    if (layer.route && isWanted(layer.route)) return [layer.route.path].flat().map(String);
    const rest = path.slice(match.path.length).replace(/^\/?/, '/');
    const found = layer.handle.stack && search(layer.handle.stack, rest, isWanted);
    if (!found) continue;
    const mount = patternWith(match.params, match.path);
    return found.map((/** @type {string} */ pattern) => `${mount}/${pattern}`);
  }
  return undefined;
}

/**
 * @param {any} request of Express
 * @param {string[]} segments
 * @param {object | undefined} params
 * @returns {string[]}
 */
function patternsInExpress({ app, idempotency, method, route }, segments, params) {
  // A replayed request never reaches its route, so we accept the first route with its method. We do
  // not guess for a request that has bypassed the package, because it may belong to no route.
  const isWanted = (/** @type {any} */ one) =>
    route ? one === route : idempotency && one.methods[method.toLowerCase()];
  const mount = app.path();
  const path = `/${segments.slice(split(mount).length).join('/')}`;
  let patterns;
  try {
    // The router of an application is "_router" in Express 4, and "router" in 5.
    patterns = search((app._router ?? app.router).stack, path, isWanted);
  } catch {
    // Express cannot decode this path, or the internals of its router have changed. Fall back on
    // the route's own pattern.
  }
  // Use a pattern with a wildcard only if the request still has parameters. Without them, the
  // wildcard route has passed the request on to other middleware.
  const hasRest = Boolean(route) && Object.keys(params ?? {}).length > 0;
  const whole = (patterns ?? []).map((pattern) => `${mount}/${pattern}`);
  return [...whole, route?.path].flat().filter((pattern) => hasRest || !WITH_REST.test(pattern));
}

/**
 * @param {any} request of Node or of a framework, or one that looks like that of Express
 * @param {object} [params] of its route in Express, if the handler may have replaced them
 */
function nameOf(request, params = request.params) {
  const { app, method, originalUrl, route, routeOptions, url } = request;
  const segments = sentSegmentsOf(originalUrl ?? url);
  const isExpress = typeof app?.path === 'function';
  const patterns = isExpress
    ? patternsInExpress(request, segments, params)
    : [routeOptions?.url ?? route?.path].flat();
  const names = [fitted, fittedWithRest].flatMap((fit) =>
    patterns.map((one) => fit(one, segments)),
  );
  return `${method} /${(names.find(Boolean) ?? segments.map(guessed)).join('/')}`;
}

/**
 * Whether a segment consists of ordinary words, and so may appear in the logged path. Nobody copies
 * that path into a rule, so we can hide every doubtful segment.
 * @param {string} segment
 */
function isSlug(segment) {
  const words = unescape(segment).split(/[-_.]/);
  return !isId(segment) && words.every((word) => SLUG_WORD.test(word));
}

/**
 * Returns the path to log beside a name that has no fixed segment, such as "POST /:slug", because
 * such a name does not say which page is meant. Ids and tokens in the path are hidden.
 * @param {string} name from nameOf()
 * @param {{ originalUrl?: string, url?: string }} request
 * @returns {string | undefined} nothing if the path would add nothing to the name
 */
function pageOf(name, { originalUrl, url = '' }) {
  const parts = split(name.slice(name.indexOf('/')));
  if (!parts.every((part) => /^[:*]/.test(part))) return undefined;
  const page = sentSegmentsOf(originalUrl ?? url).map((segment, index) =>
    isSlug(segment) && !SECRET_PARAMETER.test(parts[index]) ? segment : ':id',
  );
  return page.every((segment) => segment === ':id') ? undefined : `/${page.join('/')}`;
}

module.exports = { nameOf, pageOf, patternWith, sentSegmentsOf, split };
