'use strict';
// Handles one request for any framework: finds its user and its key, chooses how its handler runs,
// and returns the response to send.
const { Context } = require('./context.js');
const { ExcludedSteps } = require('./excluded_steps.js');
const { Handler, isOurFailure } = require('./handler.js');
const { KeyedRequest } = require('./keyed_transaction.js');
const { OwnCommitsRequest } = require('./own_commits.js');
const { contentTooLarge, problem, reportedStatusOf, unavailable } = require('./responses.js');
const { Route } = require('./route.js');
const { Sealing } = require('./sealing.js');
const { endBody, fingerprintsOf } = require('../http/body.js');
const { isByScript, keysInForm, readable } = require('../http/form.js');
const { hideAbort } = require('../http/hang_up.js');
const { isWrite, noteReachedAdapter } = require('./unprotected_writes.js');
const { isSeenInPart } = require('../http/partial_body.js');
const { ContentTooLarge } = require('../http/spool.js');
const { guestOf, passable, principalOf, principalOfGuests, textOfId } = require('../base/key.js');
const { Unavailable } = require('../base/retry.js');
const { scope } = require('../base/scope.js');
const { isInside } = require('../transaction/transaction.js');
const { andThen } = require('../base/waiting.js');

/** @typedef {import('./handler.js').Result} Result */
/** @typedef {import('../http/messages.js').Request} Request */
/** @typedef {import('../index.js').Options} Given */
/**
 * @typedef {Required<Omit<Given, 'isolationLevel' | 'keyFormat' | 'maxBodyValues' | 'routes'
 *   | 'secret' | 'transactionWithoutKey'>> & Pick<Given, 'keyFormat'>} Options
 */
/** @typedef {import('./turns.js').Turn} Turn */
/**
 * All requests of one idempotency() share this.
 * @typedef {object} Shared
 * @property {Options} options with the name of the header in lower case
 * @property {import('../http/body_limits.js').BodyLimits} bodyLimits
 * @property {import('./route.js').RuleFinder} rulesFor
 * @property {boolean} hasRuleFunction whether the option routes is a function
 * @property {import('../base/unprotected_writes_advice.js').Advice} advice the warnings for the
 *   adapter's framework
 * @property {boolean} [hasGuards] whether the framework authenticates inside of a route, before us
 * @property {import('../transaction/pool.js').Database} database
 * @property {import('../own_commits/short_transactions.js').ShortTransactions} shortTransactions
 * @property {import('../base/waiting.js').Running} running
 * @property {import('../base/secrets.js').Secrets} secrets
 * @property {import('./store.js').Store} store
 * @property {import('./turns.js').Turns} turns
 */
/** @typedef {{ user?: string, tenant?: string, guest?: true }} Sender */
/**
 * @typedef {Sender & { user: string, key?: string, form_keys?: string[], by_script?: true }}
 *   Identity
 */
/**
 * @typedef {{ shared: Shared, request: Request, route: Route, context: Context, handler: Handler }}
 *   Parts
 */
/**
 * Each way to run a keyed handler gets these.
 * @typedef {Parts & { opening: import('./store.js').Opening, sealing: Sealing }} KeyedParts
 */

const NO_USER =
  'got an Idempotency-Key, which has no effect, because principal() returned nothing. ' +
  'Authenticate before this package runs, or set the option guest.';
const REFUSED_WITHOUT_USER =
  'requires an Idempotency-Key, and has refused one with a 401, because principal() returned ' +
  'nothing. Authenticate before this package runs, or set the option guest. If this route has no ' +
  'users, as a webhook has none, give it the rule exclude: true.';
const PARTIAL_BODY =
  'got a body of which this package saw only a part, so a retry with another file can get a ' +
  'replay, and that file is lost. Run this package before a streaming parser, such as skipper. ' +
  'With another parser, put the bytes of the body into req.rawBody before this package runs, or ' +
  'list the files in req.files as [{ fieldname, originalname, path }].';
const OTHER_HEADER =
  'got the header X-Idempotency-Key, which has no effect. Send Idempotency-Key, or set the ' +
  'option header.';
const LATE_FORM =
  'got a form whose key has no effect, because it was parsed too late. ' +
  'Put express.urlencoded() or multer() before this package.';

/**
 * @param {Options} options
 * @param {Request} request
 * @param {Route} route
 * @returns {Promise<Sender>}
 */
async function senderOf(options, request, route) {
  const ask = async (/** @type {'principal' | 'guest' | 'tenant'} */ option) => {
    const id = await options[option](request);
    try {
      return option === 'guest' ? guestOf(id) : textOfId(id, option);
    } catch (error) {
      route.report('failed', { status: 500, error });
      throw error;
    }
  };
  const user = await ask('principal');
  if (user !== undefined) return { user, tenant: await ask('tenant') };
  const guest = await ask('guest');
  return guest === undefined ? {} : { user: guest, tenant: await ask('tenant'), guest: true };
}

/**
 * The rules of a request. It reports a wrong rule that a function of the application returns.
 * @param {Shared} shared
 * @param {Request} request
 */
function rulesOf({ options, rulesFor }, request) {
  const rules = rulesFor(request);
  if (!(rules instanceof Promise)) return rules;
  return rules.catch((error) => {
    const route = new Route(options, request, { rules: {}, isIgnored: true });
    if (isOurFailure(error)) route.report('failed', { status: 500, error });
    throw error;
  });
}

/**
 * @param {Options} options
 * @param {Request} request
 */
const carriesKey = ({ header }, request) =>
  request.headers[header] !== undefined || keysInForm(request).length > 0;

/**
 * @param {Options} options
 * @param {import('../index.js').Rules} rules
 */
const requiresKey = (options, rules) => rules.keyRequired ?? options.keyRequired;

/**
 * Whether we do not even ask who sends a request.
 * @param {Options} options
 * @param {Request} request
 * @param {import('../index.js').Rules} rules
 */
const ignores = (options, request, rules) =>
  Boolean(rules.exclude) || !(carriesKey(options, request) || requiresKey(options, rules));

class Exchange {
  #shared;
  #request;
  #route;
  /** @type {string | undefined} */
  #principal;
  #formKeys;
  #context;
  /** @type {Identity | undefined} */
  #identity;
  #isSeenInPart = false;

  /**
   * Asks the application who sends the request, and sets request.idempotency.
   * @param {Shared} shared
   * @param {Request} request of Express or Fastify, or one that looks like it
   * @returns {Exchange | Promise<Exchange>} no promise if there is nobody to ask, so that a handler
   *   without a key can run in the same tick as it would without us
   */
  static begin(shared, request) {
    noteReachedAdapter(shared, request);
    return andThen(rulesOf(shared, request), (rules) => {
      const isIgnored = ignores(shared.options, request, rules);
      const route = new Route(shared.options, request, { rules, isIgnored });
      const pendingSender = isIgnored ? {} : senderOf(shared.options, request, route);
      return andThen(pendingSender, (sender) => new Exchange(shared, request, { route, sender }));
    });
  }

  /**
   * @param {Shared} shared
   * @param {Request} request
   * @param {{ route: Route, sender: Sender }} facts
   */
  constructor(shared, request, { route, sender }) {
    const { user, tenant, guest } = sender;
    this.#shared = shared;
    this.#request = request;
    this.#route = route;
    if (user !== undefined)
      this.#principal = guest ? principalOfGuests(tenant) : principalOf(user, tenant);
    this.#formKeys = keysInForm(request).map(passable);
    const context = new Context(route, this.#principal);
    if (route.rules.exclude) context.excludedSteps = new ExcludedSteps({ shared, route, context });
    this.#context = context;
    this.#identity = this.#findIdentity(sender);
    request.idempotency = this.#context.idempotency;
  }

  /** Whether it has a user and a key, or has to be refused for the lack of a key. */
  get isKeyed() {
    return this.#identity !== undefined;
  }

  /** Whether the handler keeps its own commits, and has a key. */
  get hasOwnCommits() {
    return this.isKeyed && !(this.#route.rules.atomic ?? this.#shared.options.atomic);
  }

  /**
   * If so, the adapter calls the handler itself with inScope(), and then endWithoutTransaction().
   */
  get isLeftAlone() {
    return !this.isKeyed && !this.#needsUser;
  }

  /** Whether it has the header on a route that requires one, so its client relies on the key. */
  get #needsUser() {
    const { options } = this.#shared;
    const { rules } = this.#route;
    const hasHeader = Boolean(this.#request.headers[options.header]);
    return this.#context.lacksUser && hasHeader && !rules.exclude && requiresKey(options, rules);
  }

  /**
   * Calls a function in which current() finds this request.
   * @template Value
   * @param {() => Value} call
   */
  inScope(call) {
    return scope.run({ idempotency: this.#context.idempotency }, call);
  }

  /**
   * Each statement of the handler has committed at once.
   * @param {number} status
   */
  endWithoutTransaction(status) {
    this.#warnIfUnprotected(status);
    if (status < 400) this.#context.hooks.run();
  }

  /**
   * The response if the adapter has refused the body.
   * @param {ContentTooLarge} error
   */
  refuseBody(error) {
    return contentTooLarge(this.#route, error, this.#shared.store.errorUrl);
  }

  /**
   * Warns once per route.
   * @param {string} text follows the route's name
   */
  warn(text) {
    this.#route.warn(text);
  }

  /**
   * Reports and returns an error that keeps the adapter from calling respond().
   * @param {unknown} error
   */
  logged(error) {
    this.#route.report('failed', { status: 500, error });
    return error;
  }

  /**
   * Resolves with the response to send, unless the handler leaves the request to others.
   * @param {import('./handler.js').Adapter} adapter
   * @returns {Promise<Result>}
   */
  respond(adapter) {
    const responding = this.inScope(() => this.#respond(adapter));
    this.#shared.running.add(responding);
    return responding;
  }

  /**
   * @param {import('./handler.js').Adapter} adapter
   * @returns {Promise<Result>}
   */
  async #respond(adapter) {
    const request = this.#request;
    const route = this.#route;
    const handler = new Handler(adapter, route, request);
    const parts = { shared: this.#shared, request, route, context: this.#context, handler };
    const identity = this.#identity;
    if (!identity) return this.#refuseWithoutUser(handler);
    const showAbort = hideAbort(request, this.hasOwnCommits);
    /** @type {Result} */
    let result;
    try {
      result = await this.#respondWithKey(parts, identity);
    } catch (error) {
      result = await handler.respondToError(error);
      // An error of the handler has had its response already, so this error is ours.
      if (reportedStatusOf(result) >= 500) route.logged(error);
    }
    route.onResponse(reportedStatusOf(result));
    showAbort?.(handler.isInterrupted);
    endBody(request, { isPassedOn: result === 'passed' });
    if (result !== 'passed') this.#warnIfUnprotected(result.followsException ? 500 : result.status);
    if (result === 'passed' || !result.isOurs) return result;
    const ours = this.#formKeys.length > 0 ? readable(result) : result;
    await handler.skip(ours);
    return ours;
  }

  /** @param {Handler} handler */
  async #refuseWithoutUser(handler) {
    const route = this.#route;
    route.warn(REFUSED_WITHOUT_USER);
    const refusal = problem(route, 'unknown_principal', { errorUrl: this.#shared.store.errorUrl });
    await handler.skip(refusal);
    return refusal;
  }

  /**
   * Throws the errors that the application's error handler has to respond to.
   * @param {Parts} parts
   * @param {Identity} identity
   */
  async #respondWithKey(parts, identity) {
    const { request, route } = parts;
    try {
      // Read the body before entering the queue, so that a stalled upload cannot block its retry.
      const ignoredFields = [...(route.rules.ignoredFields ?? [])];
      const fingerprints = await fingerprintsOf(request, ignoredFields, this.#shared.bodyLimits);
      this.#isSeenInPart = await isSeenInPart(request);
      const sealing = new Sealing(parts, {
        // Guests share their principal, so the hash of the guest's id tells them apart.
        owner: `${this.#principal}${identity.guest ? identity.user : ''}`,
        ...fingerprints,
        hasKey: identity.key !== undefined || identity.form_keys !== undefined,
      });
      const keyedParts = { ...parts, opening: { ...identity, ...route.members }, sealing };
      return await this.#respondInQueue(identity, (turn) => {
        if (this.hasOwnCommits) return new OwnCommitsRequest(keyedParts).respond(turn);
        return new KeyedRequest(keyedParts).respond();
      });
    } catch (error) {
      if (error instanceof Unavailable) return unavailable(route, error);
      if (error instanceof ContentTooLarge) return this.refuseBody(error);
      throw error;
    }
  }

  /**
   * Responds after the earlier requests of this process that have the same key.
   * @param {Identity} identity
   * @param {(turn: Turn) => Promise<Result>} respond
   */
  async #respondInQueue(identity, respond) {
    const { turns, store } = this.#shared;
    const key = identity.form_keys?.[0] ?? identity.key;
    const name = JSON.stringify([this.#principal, identity.guest && identity.user, key]);
    const turn = await turns.take(name, store.waitTimeout);
    if (turn === 'timeout') {
      return problem(this.#route, 'request_in_progress', { errorUrl: store.errorUrl });
    }
    try {
      return await respond(turn);
    } finally {
      turn.end();
    }
  }

  /** @param {Sender} sender */
  #findIdentity({ user, tenant, guest }) {
    const { headers } = this.#request;
    const { options } = this.#shared;
    const header = headers[options.header];
    const hasField = this.#formKeys.length > 0;
    const hasKey = header !== undefined || hasField;
    if (!hasKey && headers[`x-${options.header}`] && options.header === 'idempotency-key')
      this.#route.warn(OTHER_HEADER);
    if (user === undefined) {
      this.#context.lacksUser = Boolean(header) || hasField;
      return undefined;
    }
    if (!hasKey && !requiresKey(options, this.#route.rules)) return undefined;
    const key = header === undefined ? undefined : passable(String(header));
    if (!hasField) return { user, tenant, guest, key };
    const form = { form_keys: this.#formKeys, by_script: isByScript(headers) || undefined };
    return { user, tenant, guest, key, ...form };
  }

  /**
   * Names what has kept this request from being protected. After the response, the framework knows
   * the route, and the application knows the user.
   * @param {number} status
   */
  #warnIfUnprotected(status) {
    const request = this.#request;
    // A later wrapper has begun an exchange of its own, as behind the authentication of a route.
    const later = (request.idempotencyOriginal?.[0] ?? request).idempotency;
    if (later && later !== this.#context.idempotency) return;
    const hasLateForm =
      !this.isKeyed && this.#formKeys.length === 0 && keysInForm(request).length > 0;
    if (hasLateForm) this.#route.warn(LATE_FORM);
    if (status >= 400) return;
    if (this.#isSeenInPart) this.#route.warn(PARTIAL_BODY);
    if (this.#context.lacksUser) this.#shared.running.add(this.#warnOfMissingUser());
  }

  /** Asks principal() once more, to tell a visitor from a user who was authenticated too late. */
  async #warnOfMissingUser() {
    const { options, advice } = this.#shared;
    const route = this.#route;
    if (!route.isNews(advice.lateUser)) return;
    let user;
    try {
      user = textOfId(await options.principal(this.#request), 'principal');
    } catch {
      // The response is complete, and the first answer of principal() stands.
    }
    route.warn(user === undefined ? NO_USER : advice.lateUser);
  }
}

/** Whether this code runs in a handler that another wrapper protects already. */
const isProtected = () => isInside() || scope.getStore()?.attempt?.hasResponded === false;

exports.Exchange = Exchange;
exports.isProtected = isProtected;
exports.isWrite = isWrite;
exports.rulesOf = rulesOf;
