'use strict';
// Names a route for the log, such as "POST /orders/:id". The name is a valid pattern for the option
// routes, so that an operator can copy it into a rule.
const { unescape } = require('node:querystring');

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
 */
function fittedWithRest(template, segments) {
  const [, start] = WITH_REST.exec(String(template)) ?? [];
  if (!start) return undefined;
  return fitted(start, segments.slice(0, split(start).length))?.concat('**');
}

/**
 * Rebuilds a template from a path and the values of all of its parameters: /orders/7 and
 * { id: '7' } give /orders/:id. Next.js, React Router and Express's mount paths tell only those
 * values. The other segments are fixed, unless a value is not a whole segment, as with a wildcard.
 * @param {object | undefined} parameters
 * @param {string} path
 */
function templateWith(parameters, path) {
  const segments = split(path);
  /** @type {Map<number, string>} */
  const names = new Map();
  let areOthersFixed = true;
  for (const [name, value] of Object.entries(parameters ?? {})) {
    if (value === undefined) continue; // an optional parameter
    const index = segments.findLastIndex(
      (segment, at) => !names.has(at) && [segment, unescape(segment)].includes(value),
    );
    if (index < 0) areOthersFixed = false;
    else names.set(index, /^\w+$/.test(name) ? `:${name}` : ':id');
  }
  const parts = segments.map(
    (segment, at) => names.get(at) ?? (areOthersFixed || !ID.test(segment) ? segment : ':id'),
  );
  return `/${parts.join('/')}`;
}

/**
 * Searches an Express router for the template of a route. A request does not know the templates of
 * its mount paths, and knows its route only after it has reached that route.
 * @param {any[]} stack of the router
 * @param {string} path below its mount path
 * @param {(route: any) => boolean} isWanted
 * @returns {string[] | undefined} the templates of the route, with the mount paths before them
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
    const mount = templateWith(match.params, match.path);
    return found.map((/** @type {string} */ template) => `${mount}/${template}`);
  }
  return undefined;
}

/**
 * @param {any} request of Express
 * @param {string[]} segments
 * @param {object | undefined} params
 * @returns {string[]}
 */
function templatesInExpress({ app, idempotency, method, route }, segments, params) {
  // A replayed request never reaches its route, so we accept the first route with its method. We do
  // not guess for a request that has bypassed the package, because it may belong to no route.
  const isWanted = (/** @type {any} */ one) =>
    route ? one === route : idempotency && one.methods[method.toLowerCase()];
  const mount = app.path();
  const path = `/${segments.slice(split(mount).length).join('/')}`;
  let templates;
  try {
    // The router of an application is "_router" in Express 4, and "router" in 5.
    templates = search((app._router ?? app.router).stack, path, isWanted);
  } catch {
    // Express cannot decode this path, or the internals of its router have changed. Fall back on
    // the route's own template.
  }
  // Use a template with a wildcard only if the request still has parameters. Without them, the
  // wildcard route has passed the request on to other middleware.
  const hasRest = Boolean(route) && Object.keys(params ?? {}).length > 0;
  const whole = (templates ?? []).map((template) => `${mount}/${template}`);
  return [...whole, route?.path].flat().filter((template) => hasRest || !WITH_REST.test(template));
}

/**
 * @param {any} request of Node or of a framework, or one that looks like that of Express
 * @param {object} [params] of its route in Express, if the handler may have replaced them
 */
function nameOf(request, params = request.params) {
  const { app, method, originalUrl, route, routeOptions, url } = request;
  const segments = sentSegmentsOf(originalUrl ?? url);
  const isExpress = typeof app?.path === 'function';
  const templates = isExpress
    ? templatesInExpress(request, segments, params)
    : [routeOptions?.url ?? route?.path].flat();
  const names = [fitted, fittedWithRest].flatMap((fit) =>
    templates.map((one) => fit(one, segments)),
  );
  return `${method} /${(names.find(Boolean) ?? segments.map(patternOf)).join('/')}`;
}

module.exports = { nameOf, sentSegmentsOf, split, templateWith };
