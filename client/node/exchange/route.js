'use strict';
// The rules for one request, and its name in events and in the log.
const { pathOf } = require('../fingerprint.js');
const { printable, warn } = require('../log.js');
const { watchState } = require('./state.js');

/** @typedef {import('../index.js').Event} Event */

class Route {
  #options;
  #request;
  /** @type {unknown} */
  #lastLogged;

  /**
   * @param {import('../exchange.js').Shared} shared
   * @param {any} request
   */
  constructor({ options, rulesFor }, request) {
    this.#options = options;
    this.#request = request;
    this.rules = rulesFor(request);
    // The option may need a user, which an excluded request does not have.
    this.action = this.rules.exclude ? this.#methodAndPath : options.action(request);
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
      action: String(this.action),
      location: textOf(this.location),
      correlation_id: textOf(this.correlationId),
      ttl: this.rules.ttl,
      create_principal: this.#options.createPrincipals ? undefined : false,
    };
  }

  /** The name in messages. The default action has the path, and Express may know the route. */
  get name() {
    const { method, baseUrl = '', route } = this.#request;
    const isDefault = this.action === this.#methodAndPath;
    const hasParameters = typeof route?.path === 'string' && route.path.includes(':');
    return printable(
      isDefault && hasParameters ? `${method} ${baseUrl}${route.path}` : this.action,
    );
  }

  /** Returns a function that says whether the handler, or a step, may run again. */
  beforeFirstRun() {
    return this.rules.singleAttempt ? () => false : watchState(this.#request);
  }

  /**
   * Warns once per route.
   * @param {string} text follows the name
   */
  warn(text) {
    if (!this.rules.exclude) warn(this.name, text);
  }

  /**
   * @param {string} text follows the name
   * @param {ErrorOptions} [options]
   */
  error(text, options) {
    return new Error(`pg-idempotency: ${this.name} ${text}`, options);
  }

  /**
   * Reports an error of ours once, because the error handler of the application may not log it.
   * @param {unknown} error
   */
  logged(error) {
    if (error !== this.#lastLogged) this.report('failed', { error });
    this.#lastLogged = error;
    return error;
  }

  /**
   * @param {Event['event']} event
   * @param {{ status?: number, error?: any }} [details]
   */
  async report(event, details) {
    try {
      await this.#options.onEvent({ event, action: this.action, ...details });
    } catch (error) {
      console.error(error); // a failure of your metrics does not fail the request
    }
  }
}

module.exports = { Route };
