'use strict';
// The name of a route in the log. It is a pattern of the option routes that matches this route, so
// that an operator can copy it into a rule.

/** @typedef {import('../http/messages.js').Request} Request */

// Routers also serve a target that begins with a host, or ends with a fragment.
const AROUND_PATH = /^[a-z]+:\/\/[^/?#]*|[?#].*/gis;
// The regular expression that limits a parameter, in Express 4, Fastify and Hono.
const CONSTRAINT = /(?<=:\w+)(\(.*?\)|\{[^/.].*?\})(?=\/|$)/g;
// A pattern with an optional part or a wildcard.
const HAS_VARIABLE_LENGTH = /[?*+{]/;
// Express writes a literal colon as \: and Fastify as ::.
const HAS_PARAMETER = /(?<![\\:]):\w/;
// What the option routes would refuse in a pattern, or would take for a parameter.
const SPECIAL = /^[:{<]|[*\s]/g;

/** @param {string} path */
const split = (path) => path.split('/').filter(Boolean);

/**
 * The segments of a request's path, as the client has sent them.
 * @param {string} target
 */
const sentSegmentsOf = (target) => split(target.replace(AROUND_PATH, ''));

/**
 * A rule with a parameter in place of "oauth2" would cover other routes, so few segments are ids.
 * @param {string} segment
 */
const isId = (segment) =>
  /^\d+$/.test(segment) || (segment.length >= 12 && segment.replace(/\D/g, '').length >= 3);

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
 * A pattern of Fastify has its prefix, so one that ends with a wildcard fits the start of the path.
 * @param {string | undefined} pattern
 * @param {string[]} segments
 */
function fittedInFastify(pattern, segments) {
  if (!pattern?.endsWith('/*')) return fitted(pattern, segments);
  const start = pattern.slice(0, -1);
  return fitted(start, segments.slice(0, split(start).length))?.concat('**');
}

/**
 * SvelteKit, React Router and Next.js tell a handler only the values of its parameters.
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

/** @param {Pick<Request, 'method' | 'originalUrl' | 'route' | 'routeOptions'>} request */
function nameOf({ method, originalUrl, route, routeOptions }) {
  const segments = sentSegmentsOf(originalUrl);
  const known = [route?.path].flat().map((pattern) => fitted(pattern, segments));
  const parts = fittedInFastify(routeOptions?.url, segments) ?? known.find(Boolean);
  return `${method} /${(parts ?? segments.map(guessed)).join('/')}`;
}

module.exports = { nameOf, patternWith, sentSegmentsOf, split };
