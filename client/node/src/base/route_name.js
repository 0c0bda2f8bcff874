'use strict';
// Names a route for the log, such as "POST /orders/:id". The name is a valid pattern for the option
// routes, so that an operator can copy it into a rule.

// Matches what surrounds the path in a request target: scheme and host, query, and fragment.
// Routers also serve a target that has a host or a fragment.
const AROUND_PATH = /^[a-z]+:\/\/[^/?#]*|[?#].*/gis;
// Matches a parameter's constraint in Express 4, Fastify and Hono, such as (\d+) in :id(\d+).
const CONSTRAINT = /(?<=:\w+)(\(.*?\)|\{[^/.].*?\})(?=\/|$)/g;
// A template with an optional part or a wildcard.
const HAS_VARIABLE_LENGTH = /[?*+{]/;
// A template that ends with a wildcard, and has a segment before it.
const WITH_REST = /^(.*[^/])\/+(?:\*\w*|\{\*\w+\})$/;
// Matches a parameter such as :id, but not a literal colon, which is \: in Express and :: in
// Fastify.
const HAS_PARAMETER = /(?<![\\:]):\w/;
// Matches the characters that the option routes would refuse in a pattern, or would take for a
// parameter.
const SPECIAL = /^[:{<]|[*\s]/g;
// A segment that counts as an id, by the rule in docs/packages.md.
const ID = /\d|.{20}/;

/** @param {string} path */
const split = (path) => path.split('/').filter(Boolean);

/**
 * The segments of a request's path, as the client has sent them.
 * @param {string} target
 */
const sentSegmentsOf = (target) => split(target.replace(AROUND_PATH, ''));

/**
 * The pattern for a segment that no template covers.
 * @param {string} segment
 */
function patternOf(segment) {
  if (ID.test(segment)) return '*';
  return segment.replace(SPECIAL, (sign) =>
    Buffer.from(sign).toString('hex').replace(/../g, '%$&'),
  );
}

/**
 * @param {string} part of the framework's template
 * @param {string} segment of the path
 * @returns {string | undefined} nothing if the template belongs to another route
 */
function translated(part, segment) {
  if (/^:\w+$/.test(part)) return part;
  if (HAS_PARAMETER.test(part)) return '*';
  const literal = part.replace(/[\\:]:/g, ':');
  return literal.toLowerCase() === segment.toLowerCase() ? literal : undefined;
}

/**
 * Matches a template against the end of the path, because the template can lack its mount path.
 * Returns the segments of the route's name.
 * @param {unknown} template
 * @param {string[]} segments
 * @returns {string[] | undefined} nothing if the template does not fit
 */
function fitted(template, segments) {
  if (typeof template !== 'string') return undefined;
  const plain = template.replace(CONSTRAINT, '');
  const parts = split(plain);
  const depth = segments.length - parts.length;
  if (HAS_VARIABLE_LENGTH.test(plain) || depth < 0) return undefined;
  const own = parts.map((part, index) => translated(part, segments[depth + index]));
  if (own.includes(undefined)) return undefined;
  return [...segments.slice(0, depth).map(patternOf), ...own.map(String)];
}

/**
 * Matches a template that ends with a wildcard, such as /files/*, against the start of the path. A
 * template that is only a wildcard does not count, because it stands for a whole application, whose
 * routes need names of their own.
 * @param {unknown} template
 * @param {string[]} segments
 * @param {number} depth the number of segments in the mount path
 */
function fittedWithRest(template, segments, depth) {
  const [, start] = WITH_REST.exec(String(template)) ?? [];
  if (!start) return undefined;
  return fitted(start, segments.slice(0, depth + split(start).length))?.concat('**');
}

/**
 * @param {any} request of Node or of a framework, or one that looks like that of Express
 * @param {object} [params] of its route in Express, if the handler may have replaced them
 */
function nameOf(request, params = request.params) {
  const { app, baseUrl = '', method, originalUrl, route, routeOptions, url } = request;
  const segments = sentSegmentsOf(originalUrl ?? url);
  const templates = [routeOptions?.url ?? route?.path].flat();
  const names = templates.map((template) => fitted(template, segments));
  // Express keeps req.route after a wildcard has passed the request on, but empties req.params.
  const hasLeftRoute = Boolean(app) && Object.keys(params ?? {}).length === 0;
  if (!hasLeftRoute) {
    const depth = split(baseUrl).length;
    names.push(...templates.map((template) => fittedWithRest(template, segments, depth)));
  }
  return `${method} /${(names.find(Boolean) ?? segments.map(patternOf)).join('/')}`;
}

module.exports = { nameOf, sentSegmentsOf, split };
