'use strict';
// One request: finds its user and its key, and runs it until it has its one response.
const { Context } = require('./exchange/context.js');
const { Handler } = require('./exchange/handler.js');
const { KeyedRequest } = require('./exchange/keyed_transaction.js');
const { contentTooLarge, problem, unavailable } = require('./exchange/responses.js');
const { Route } = require('./exchange/route.js');
const { respondWithoutKey } = require('./exchange/unkeyed.js');
const { fingerprintsOf, hasStream, snapshotOf } = require('./http/body.js');
const { isByScript, keysInForm, readable } = require('./http/form.js');
const { ContentTooLarge } = require('./http/spool.js');
const { guestOf, passable, principalOf, principalOfGuests, textOfId } = require('./key.js');
const { Unavailable } = require('./retry.js');

/** @typedef {import('./exchange/handler.js').Result} Result */
/** @typedef {import('./http/messages.js').Request} Request */
/** @typedef {Required<Omit<import('./index.js').Options, 'isolationLevel' | 'routes'>>} Options */
/**
 * All requests of one idempotency() share this.
 * @typedef {object} Shared
 * @property {Options} options with the name of the header in lower case
 * @property {import('./exchange/route.js').RuleFinder} rulesFor
 * @property {import('./transaction/pool.js').Database} database
 * @property {import('./store.js').Store} store
 * @property {import('./exchange/turns.js').Turns} turns
 */
/** @typedef {{ user?: string, tenant?: string, guest?: true }} Sender */
/** @typedef {Sender & { user: string, key?: string, form_keys?: string[], by_script?: true }} Identity */
/**
 * Each way to run a handler gets these.
 * @typedef {{ shared: Shared, request: Request, route: Route, context: Context, handler: Handler }} Parts
 */

const NO_USER =
  'got an Idempotency-Key, which has no effect, because principal() returned nothing. ' +
  'Authenticate before idempotent(), or set the option guest.';
const OTHER_HEADER =
  'got the header X-Idempotency-Key, which has no effect. Send Idempotency-Key, or set the ' +
  'option header.';
const LATE_FORM =
  'got a form whose key has no effect, because it was parsed too late. ' +
  'Put express.urlencoded() or multer() before idempotent().';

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
      throw route.logged(error);
    }
  };
  const user = await ask('principal');
  if (user !== undefined) return { user, tenant: await ask('tenant') };
  const guest = await ask('guest');
  return guest === undefined ? {} : { user: guest, tenant: await ask('tenant'), guest: true };
}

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

  /**
   * Asks the application who sends the request, and sets request.idempotency.
   * @param {Shared} shared
   * @param {Request} request of Express or Fastify, or one that looks like it
   */
  static async begin(shared, request) {
    const route = new Route(shared, request);
    const sender = route.rules.exclude ? {} : await senderOf(shared.options, request, route);
    return new Exchange(shared, request, { route, sender });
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
    this.#context = new Context(route, this.#principal);
    this.#identity = this.#findIdentity(sender);
    request.idempotency = this.#context.idempotency;
  }

  /** Whether it has a user and a key, or has to be refused for the lack of a key. */
  get isKeyed() {
    return this.#identity !== undefined;
  }

  /** If not, the adapter calls the handler itself, and then endWithoutTransaction(). */
  get needsTransaction() {
    if (this.#route.rules.exclude) return false;
    return this.isKeyed || this.#shared.options.transactionWithoutKey;
  }

  /**
   * Each statement of the handler has committed at once.
   * @param {number} status
   */
  endWithoutTransaction(status) {
    this.#warnOfLateForm();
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
   * Resolves with the response to send, unless the handler leaves the request to others.
   * @param {import('./exchange/handler.js').Adapter} adapter
   * @returns {Promise<Result>}
   */
  async respond(adapter) {
    const request = this.#request;
    const route = this.#route;
    const handler = new Handler(adapter, route, { request, isKeyed: this.isKeyed });
    const parts = { shared: this.#shared, request, route, context: this.#context, handler };
    const identity = this.#identity;
    /** @type {Result} */
    let result;
    try {
      if (identity) result = await this.#respondInTurn(parts, identity);
      else result = await respondWithoutKey(parts, this.#principal);
    } catch (error) {
      result = await handler.respondToError(error);
    }
    this.#warnOfLateForm();
    if (result === 'passed' || !result.isOurs) return result;
    const ours = this.#formKeys.length > 0 ? readable(result) : result;
    await handler.skip(ours);
    return ours;
  }

  /**
   * @param {Parts} parts
   * @param {Identity} identity
   */
  async #respondInTurn(parts, identity) {
    const { turns, store } = this.#shared;
    const key = identity.form_keys?.[0] ?? identity.key;
    const name = JSON.stringify([this.#principal, identity.guest && identity.user, key]);
    if (!(await turns.take(name, store.waitTimeout))) {
      return problem(this.#route, 'request_in_progress', { errorUrl: store.errorUrl });
    }
    try {
      return await this.#respondWithKey(parts, identity);
    } finally {
      turns.leave(name);
    }
  }

  /**
   * Throws the errors that the application's error handler has to respond to.
   * @param {Parts} parts
   * @param {Identity} identity
   */
  async #respondWithKey(parts, identity) {
    const { request, route } = parts;
    const isStream = hasStream(request); // before the fingerprint reads it
    try {
      const fingerprints = await fingerprintsOf(request, [...(route.rules.ignoredFields ?? [])]);
      const body = { isStream, snapshot: snapshotOf(request) };
      const opening = { ...identity, ...route.members, ...fingerprints };
      return await new KeyedRequest(parts, opening, body).respond();
    } catch (error) {
      if (error instanceof Unavailable) return unavailable(route, error);
      if (error instanceof ContentTooLarge) return this.refuseBody(error);
      throw error;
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
      if (header || hasField) this.#route.warn(NO_USER);
      return undefined;
    }
    if (!hasKey && !(this.#route.rules.keyRequired ?? options.keyRequired)) return undefined;
    const key = header === undefined ? undefined : passable(String(header));
    if (!hasField) return { user, tenant, guest, key };
    const form = { form_keys: this.#formKeys, by_script: isByScript(headers) || undefined };
    return { user, tenant, guest, key, ...form };
  }

  #warnOfLateForm() {
    const wasMissed = !this.isKeyed && this.#formKeys.length === 0;
    if (wasMissed && keysInForm(this.#request).length > 0) this.#route.warn(LATE_FORM);
  }
}

/**
 * Whether a request writes. Others run as if this package was not there.
 * @param {{ method: string }} request
 */
const isWrite = ({ method }) => !['GET', 'HEAD', 'OPTIONS', 'TRACE'].includes(method);

module.exports = { Exchange, isWrite };
