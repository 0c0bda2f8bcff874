'use strict';
// The route of a request: its rules from the option routes, and its name in events and in the log.
// All libraries share the test cases for patterns in tests/vectors/routes.json.
const { isPointer, pathOf } = require('../fingerprint/fingerprint.js');
const { bytesOf, percentDecoded } = require('../fingerprint/parts.js');
const { nameOf, pageOf, sentSegmentsOf, split } = require('../base/route_name.js');
const { isLogged, isNews, logError, printable, warn } = require('../base/log.js');

/** @typedef {import('../http/messages.js').Request} Request */
/** @typedef {import('../index.js').Event} Event */
/** @typedef {import('../index.js').Rules} Rules */
/**
 * The depth is the number of segments in the prefix below which the application is mounted.
 * @typedef {(request: { method: string, originalUrl: string }, depth?: number) => Rules}
 *   PatternFinder
 */
/** @typedef {(request: Request, depth?: number) => Rules | Promise<Rules>} RuleFinder */
/** @typedef {{ fits: (value: unknown) => boolean, form: string }} Type */
/** @typedef {(method: string, segments: string[]) => boolean} Matcher */

const PATTERN = /^(?:([a-z]+) +)?(\/[^\s?#]*)$/i;
const ONE_SEGMENT = /^(\*|:.+|\{.+\}|<.+>)$/;

/** @param {string} segment */
const comparable = (segment) =>
  Buffer.from(percentDecoded(bytesOf(segment)), 'latin1')
    .toString()
    .toLowerCase();

/**
 * The segments of a request, as a matcher takes them.
 * @param {string} target
 */
const segmentsOf = (target) => sentSegmentsOf(target).map(comparable);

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

/** @param {any} value */
const isErrorStatus = (value) => Number.isInteger(value) && value >= 400 && value <= 599;

/**
 * Whether it can be the name of a header or of a cookie.
 * @param {unknown} value
 */
const isToken = (value) => typeof value === 'string' && /^[\w!#$%&'*+.^`|~-]+$/.test(value);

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
  singleAttempt: FLAG, // It has no effect, because every handler runs once.
  atomic: FLAG,
  temporaryStatuses: {
    fits: (value) => Array.isArray(value) && value.every(isErrorStatus),
    form: 'an array of statuses from 400 to 599, such as [409]',
  },
  replayCookies: {
    fits: (value) => Array.isArray(value) && value.every(isToken),
    form: "an array of names of cookies, such as ['basket']",
  },
};

/** @param {unknown} value */
const isRecord = (value) => Object.prototype.toString.call(value) === '[object Object]';

/**
 * @param {string} owner of the rules
 * @param {string} fault
 */
function ruleError(owner, fault) {
  const known = Object.keys(TYPES).join(', ');
  return new TypeError(`pg-idempotency: ${owner} ${fault}. The rules are ${known}.`);
}

/**
 * @param {string} owner
 * @param {Rules} given
 * @returns {Rules}
 */
function checkedRules(owner, given) {
  if (!isRecord(given)) throw ruleError(owner, 'needs an object with rules');
  const rules = Object.entries(given).filter(([, value]) => value !== undefined);
  for (const [name, value] of rules) {
    if (!Object.hasOwn(TYPES, name)) throw ruleError(owner, `has the unknown rule ${name}`);
    if (!TYPES[name].fits(value)) throw ruleError(owner, `needs ${name} to be ${TYPES[name].form}`);
  }
  return Object.fromEntries(rules);
}

/**
 * @param {string} pattern
 * @param {Rules} given
 */
function checked(pattern, given) {
  const owner = `the route "${pattern}"`;
  const matches = matcherOf(pattern);
  if (!matches)
    throw ruleError(owner, "is not a pattern. Write it as in 'POST /orders/*' or '/hooks/**'");
  return { matches, rules: checkedRules(owner, given) };
}

/**
 * Asks a function of the application, once per request. Rejects if a rule is wrong.
 * @param {import('../index.js').RuleFunction} routes
 * @returns {RuleFinder}
 */
function ruleFunction(routes) {
  /** @type {WeakMap<Request, Promise<Rules>>} */
  const known = new WeakMap();
  const ask = async (/** @type {Request} */ request) => {
    const given = await (request.idempotencyOriginal
      ? routes(...request.idempotencyOriginal)
      : routes(request));
    return checkedRules('the result of the function routes', given ?? {});
  };
  return (request) => {
    const rules = known.get(request) ?? ask(request);
    known.set(request, rules);
    return rules;
  };
}

/**
 * Throws if a pattern or a rule is wrong.
 * @param {Record<string, Rules>} routes
 * @returns {PatternFinder}
 */
function ruleFinder(routes) {
  if (!isRecord(routes)) {
    throw new TypeError(
      'pg-idempotency: the option routes has to be an object, ' +
        "such as { '/hooks/**': { exclude: true } }, or a function of the request.",
    );
  }
  const all = Object.entries(routes).map(([pattern, rules]) => checked(pattern, rules));
  if (all.length === 0) return () => ({});
  return ({ method, originalUrl }, depth = 0) => {
    const whole = segmentsOf(originalUrl);
    const paths = depth > 0 ? [whole, whole.slice(depth)] : [whole];
    const matching = all.filter(({ matches }) => paths.some((path) => matches(method, path)));
    return Object.assign({}, ...matching.map(({ rules }) => rules));
  };
}

/**
 * The detail of the event "failed". The error of a refused connection can have only a code.
 * @param {any} error
 */
const reasonOf = (error) => printable(error?.message || error?.code || error);

class Route {
  #options;
  #request;
  #params;
  /** @type {unknown} The error of ours that waits for the status of the response. */
  #failure;
  #hasResponded = false;

  /**
   * @param {import('./exchange.js').Options} options
   * @param {Request} request
   * @param {{ rules: Rules, isIgnored: boolean }} facts
   */
  constructor(options, request, { rules, isIgnored }) {
    this.#options = options;
    this.#request = request;
    this.#params = request.route ? request.params : undefined;
    this.rules = rules;
    // The option may need a user, which an ignored request does not have.
    this.action = isIgnored ? this.#methodAndPath : options.action(request);
  }

  get #methodAndPath() {
    return `${this.#request.method} ${pathOf(this.#request.originalUrl)}`;
  }

  get location() {
    return this.#options.location(this.#request);
  }

  get correlationId() {
    return this.#options.correlationId(this.#request);
  }

  /** The members of the argument "request" of idempotency_open that come from the options. */
  get members() {
    const textOf = (/** @type {unknown} */ value) => value?.toString();
    return {
      existing_handler: true,
      action: String(this.action),
      location: textOf(this.location),
      correlation_id: textOf(this.correlationId),
      ttl: this.rules.ttl,
      key_format: this.#options.keyFormat,
      replay_cookies: this.rules.replayCookies?.length ? true : undefined,
      create_principal: this.#options.createPrincipals ? undefined : false,
    };
  }

  /** The name in messages. It gets more exact once the framework has found the route. */
  get name() {
    return printable(nameOf(this.#request, this.#params));
  }

  /**
   * Warns once per route.
   * @param {string} text follows the name
   * @param {string} [topic] makes texts that differ count as one warning
   */
  warn(text, topic) {
    if (this.rules.exclude) return;
    const { name } = this;
    warn(name, text, pageOf(name, this.#request), topic);
  }

  /**
   * Whether warn() would still log this text.
   * @param {string} text
   */
  isNews(text) {
    if (this.rules.exclude) return false;
    const { name } = this;
    return isNews(name, text, pageOf(name, this.#request));
  }

  /**
   * @param {string} text follows the name
   * @param {ErrorOptions} [options]
   */
  error(text, options) {
    return new Error(`pg-idempotency: ${this.name} ${text}`, options);
  }

  /**
   * Reports an error of ours, because the error handler of the application may not log it. A
   * request gets one event, with its status, so the latest error waits for onResponse().
   * @param {unknown} error
   */
  logged(error) {
    if (this.#hasResponded) this.report('failed', { error });
    else this.#failure = error;
    return error;
  }

  /** @param {number} status */
  onResponse(status) {
    if (this.#failure) this.report('failed', { status, error: this.#failure });
    this.#failure = undefined;
    this.#hasResponded = true;
  }

  /**
   * Logs a request that a person has to check. Its event replaces that of the error behind it.
   * @param {string} text follows the name
   * @param {{ status: number, detail: string, cause?: unknown }} facts
   */
  reportCase(text, { status, detail, cause = this.#failure }) {
    this.#failure = undefined;
    if (cause && !isLogged(cause)) console.error('%s:', this.name, cause);
    const error = logError(new Error(`pg-idempotency: ${this.name}: ${text}`, { cause }));
    this.report('failed', { status, error, detail });
  }

  /**
   * @param {Event['event']} event
   * @param {{ status?: number, error?: any, detail?: string }} [details]
   */
  async report(event, details) {
    try {
      const reason = event === 'failed' && { detail: reasonOf(details?.error) };
      await this.#options.onEvent({ event, action: this.action, ...reason, ...details });
    } catch (error) {
      console.error(error); // a failure of your metrics does not fail the request
    }
  }
}

exports.Route = Route;
exports.isToken = isToken;
exports.ruleFinder = ruleFinder;
exports.ruleFunction = ruleFunction;
exports.segmentsOf = segmentsOf;
