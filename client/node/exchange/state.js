'use strict';
// The objects that earlier middleware has put on a request, such as the user. A rollback does not
// undo their changes. A second run would add to a balance twice, or find nothing left to save.
const { EventEmitter } = require('node:events');

const OBJECTS_MAX = 200;
// The package restores these, or they belong to the framework.
const NOT_STATE = /^(_|(asked|body|headers|idempotency|log|rawHeaders|rawTrailers|route)$)/;

/**
 * Emitters are services, such as sockets and pools, and change all the time.
 * @param {unknown} value
 * @returns {value is object}
 */
const isData = (value) =>
  typeof value === 'object' &&
  value !== null &&
  !(value instanceof EventEmitter) &&
  !ArrayBuffer.isView(value);

/**
 * Calls no getter, and does not copy a large cache that all requests share.
 * @param {object} object
 * @returns {unknown[]}
 */
function contentsOf(object) {
  if (object instanceof Date) return [object.getTime()];
  if (object instanceof Map || object instanceof Set)
    return object.size > OBJECTS_MAX ? [object.size] : [...object.values()];
  if (Array.isArray(object)) return object.length > OBJECTS_MAX ? [object.length] : [...object];
  const names = Object.keys(object).slice(0, OBJECTS_MAX);
  return names.map((name) => Object.getOwnPropertyDescriptor(object, name)?.value);
}

/** @param {any} request */
function rootsOf(request) {
  const names = Object.keys(request).filter((name) => !NOT_STATE.test(name));
  const first = request.asked?.[1]; // the argument of a handler of keyed()
  const locals = [request.res?.locals, first?.locals, first?.var];
  const ofLocals = locals.filter(isData).flatMap(contentsOf);
  return [...names.map((name) => request[name]), ...ofLocals].filter(isData);
}

/**
 * Returns a function that says whether those objects are still as they are now.
 * @param {any} request
 */
function watchState(request) {
  const objects = new Set(rootsOf(request));
  /** @type {Map<object, unknown[]>} */
  const before = new Map();
  for (const object of objects) {
    if (before.size === OBJECTS_MAX) break;
    const contents = contentsOf(object);
    before.set(object, contents);
    for (const value of contents) if (isData(value)) objects.add(value);
  }
  return () =>
    [...before].every(([object, old]) => {
      const now = contentsOf(object);
      return now.length === old.length && now.every((value, at) => Object.is(value, old[at]));
    });
}

module.exports = { watchState };
