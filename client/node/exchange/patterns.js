'use strict';
// The patterns of the option routes. tests/vectors/routes.json has the cases for all libraries.
const { bytesOf, percentDecoded } = require('../fingerprint/parts.js');

/** @typedef {(method: string, segments: string[]) => boolean} Matcher */

const PATTERN = /^(?:([a-z]+) +)?(\/[^\s?#]*)$/i;
const ONE_SEGMENT = /^(\*|:.+|\{.+\}|<.+>)$/;
// Routers also serve a target that begins with a host, or ends with a fragment.
const AROUND_PATH = /^[a-z]+:\/\/[^/?#]*|[?#].*/gis;

/** @param {string} path */
const split = (path) => path.split('/').filter(Boolean);

/** @param {string} segment */
const comparable = (segment) =>
  Buffer.from(percentDecoded(bytesOf(segment)), 'latin1')
    .toString()
    .toLowerCase();

/**
 * The segments of a request, as a matcher takes them.
 * @param {string} target
 */
const segmentsOf = (target) => split(target.replace(AROUND_PATH, '')).map(comparable);

/**
 * @param {string} pattern
 * @returns {Matcher | undefined} nothing if the pattern is invalid
 */
function matcherOf(pattern) {
  const [, ownMethod, path] = PATTERN.exec(pattern) ?? [];
  if (!path) return undefined;
  const parts = split(path);
  const takesRest = parts.at(-1) === '**';
  if (takesRest) parts.pop();
  if (parts.some((part) => part !== '*' && part.includes('*'))) return undefined;
  const wanted = parts.map((part) => (ONE_SEGMENT.test(part) ? undefined : comparable(part)));
  return (method, segments) =>
    (!ownMethod || ownMethod.toUpperCase() === method.toUpperCase()) &&
    (takesRest ? segments.length >= wanted.length : segments.length === wanted.length) &&
    wanted.every((part, index) => part === undefined || part === segments[index]);
}

module.exports = { matcherOf, segmentsOf };
