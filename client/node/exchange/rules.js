'use strict';
// The option routes: checks it, and finds the rules for a request.
const { isPointer } = require('../fingerprint.js');
const { matcherOf, segmentsOf } = require('./patterns.js');

/** @typedef {import('../index.js').Rules} Rules */
/** @typedef {(request: { method: string, originalUrl: string }) => Rules} RuleFinder */
/** @typedef {{ fits: (value: unknown) => boolean, form: string }} Type */

/** @type {Type} */
const FLAG = { fits: (value) => typeof value === 'boolean', form: 'true or false' };
/** @type {Record<string, Type>} */
const TYPES = {
  exclude: FLAG,
  keyRequired: FLAG,
  ttl: {
    fits: (value) => typeof value === 'string' && value.trim() !== '',
    form: "an interval, such as '30 days'",
  },
  oneTimeSecret: FLAG,
  ignoredFields: {
    fits: (value) => Array.isArray(value) && value.every(isPointer),
    form: "an array of JSON Pointers to fields, such as ['/card/cipher']",
  },
  singleAttempt: FLAG,
};

/** @param {unknown} value */
const isRecord = (value) => Object.prototype.toString.call(value) === '[object Object]';

/**
 * @param {string} pattern
 * @param {Rules} given
 */
function checked(pattern, given) {
  const known = Object.keys(TYPES).join(', ');
  const error = (/** @type {string} */ fault) =>
    new TypeError(`pg-idempotency: the route "${pattern}" ${fault}. The rules are ${known}.`);
  const matches = matcherOf(pattern);
  if (!matches) throw error("is not a pattern. Write it as in 'POST /orders/*' or '/hooks/**'");
  if (!isRecord(given)) throw error('needs an object with rules');
  const rules = Object.entries(given).filter(([, value]) => value !== undefined);
  for (const [name, value] of rules) {
    if (!Object.hasOwn(TYPES, name)) throw error(`has the unknown rule ${name}`);
    if (!TYPES[name].fits(value)) throw error(`needs ${name} to be ${TYPES[name].form}`);
  }
  return { matches, rules: Object.fromEntries(rules) };
}

/**
 * Throws if a pattern or a rule is wrong.
 * @param {Record<string, Rules>} routes
 * @returns {RuleFinder}
 */
function ruleFinder(routes) {
  if (!isRecord(routes)) {
    throw new TypeError(
      "pg-idempotency: the option routes has to be an object, such as { '/hooks/**': { exclude: true } }.",
    );
  }
  const all = Object.entries(routes).map(([pattern, rules]) => checked(pattern, rules));
  if (all.length === 0) return () => ({});
  return ({ method, originalUrl }) => {
    const segments = segmentsOf(originalUrl);
    const matching = all.filter(({ matches }) => matches(method, segments));
    return Object.assign({}, ...matching.map(({ rules }) => rules));
  };
}

module.exports = { ruleFinder };
