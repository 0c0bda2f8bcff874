'use strict';
// The name of a route in the log. It is a pattern of the option routes that matches this route, so
// that an operator can copy it into a rule.
const { unescape } = require('node:querystring');

// Routers also serve a target that begins with a host, or ends with a fragment.
const AROUND_PATH = /^[a-z]+:\/\/[^/?#]*|[?#].*/gis;
// The regular expression that limits a parameter, in Express 4, Fastify and Hono.
const CONSTRAINT = /(?<=:\w+)(\(.*?\)|\{[^/.].*?\})(?=\/|$)/g;
// A pattern with an optional part or a wildcard.
const HAS_VARIABLE_LENGTH = /[?*+{]/;
// A pattern that ends with a wildcard, and has a segment before it.
const WITH_REST = /^(.*[^/])\/+(?:\*\w*|\{\*\w+\})$/;
// Express writes a literal colon as \: and Fastify as ::.
const HAS_PARAMETER = /(?<![\\:]):\w/;
// What the option routes would refuse in a pattern, or would take for a parameter.
const SPECIAL = /^[:{<]|[*\s]/g;
const EMAIL_ADDRESS = /\w(@|%40)\w/;
// A word, an acronym or a number. A random text has many short ones.
const PIECE = /[A-Z]?[a-z]+|[A-Z]+(?![a-z])|\d+/g;
// These have short pieces too, as in "addTagToPost" and "v1beta2".
const CAMEL_CASE_OR_VERSION = /^([a-z]{3,}([A-Z][a-z]+)+|v\d+[a-z]+\d)$/;
// A part of a slug, such as "contact", "über" or "v2".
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
 * Whether a text changes between lower case, upper case and digits more often than words do, or has
 * a longer run of letters.
 * @param {string} text
 */
function looksRandom(text) {
  const pieces = text.match(PIECE) ?? [];
  if (pieces.some((piece) => piece.length > 24)) return true;
  const changes = pieces.length - (text.match(/[a-z\d]+/gi) ?? []).length;
  return changes >= 3 && text.length / (changes + 1) < (text.length >= 16 ? 4.2 : 2.7);
}

/**
 * A rule with a parameter in place of "oauth2" would cover other routes, so few segments are ids.
 * @param {string} segment
 */
function isId(segment) {
  if (/^\d+$/.test(segment) || EMAIL_ADDRESS.test(segment)) return true;
  if (segment.length >= 12 && segment.replace(/\D/g, '').length >= 3) return true;
  return !CAMEL_CASE_OR_VERSION.test(segment) && looksRandom(segment.replace(/%../g, '-'));
}

/**
 * A segment for which the framework has no pattern.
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
 * A framework's pattern can lack its mount path, so this fits it to the end of the path.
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
 * A pattern that ends with a wildcard has to fit the start of the path. A wildcard alone stands for
 * a whole application, whose routes need names of their own.
 * @param {unknown} pattern
 * @param {string[]} segments
 */
function fittedWithRest(pattern, segments) {
  const [, start] = WITH_REST.exec(String(pattern)) ?? [];
  if (!start) return undefined;
  return fitted(start, segments.slice(0, split(start).length))?.concat('**');
}

/**
 * SvelteKit, React Router, Next.js and a mount path of Express tell only the values of parameters.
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
 * Searches a router of Express, because a request knows neither the patterns of the mount paths,
 * nor its route before it has got there.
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
  // A replay does not reach its route. A request that has missed us may belong to no route at all.
  const isWanted = (/** @type {any} */ one) =>
    route ? one === route : idempotency && one.methods[method.toLowerCase()];
  const mount = app.path();
  const path = `/${segments.slice(split(mount).length).join('/')}`;
  let patterns;
  try {
    // The router of an application is "_router" in Express 4, and "router" in 5.
    patterns = search((app._router ?? app.router).stack, path, isWanted);
  } catch {
    // Express cannot decode this path, or its router has changed. The route's own pattern remains.
  }
  // A route with a wildcard that has passed the request on has lost its parameters.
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
 * No rule is made of a page, so a page shows only what looks like words, and hides the rest.
 * @param {string} segment
 */
function isSlug(segment) {
  const words = unescape(segment).split(/[-_.]/);
  return !isId(segment) && words.every((word) => SLUG_WORD.test(word));
}

/**
 * A name without a fixed segment does not say which page of a site is meant, so the log adds the
 * path, without its ids and tokens.
 * @param {string} name from nameOf()
 * @param {{ originalUrl?: string, url?: string }} request
 * @returns {string | undefined} nothing if the name says as much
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
