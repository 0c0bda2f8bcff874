'use strict';
// The rules for one request, and its name in events and in the log.
const { pathOf } = require('./fingerprint.js');
const { printable, warn } = require('./log.js');

/** @typedef {import('./index.js').Event} Event */
/** @typedef {import('./exchange.js').Options} Options */

class Route {
  #options;
  #request;
  /** @type {unknown} */
  #lastLogged;

  /** @type {string[]} JSON Pointers to the fields that the fingerprint leaves out. */
  ignoredFields = [];

  /**
   * @param {Options} options
   * @param {any} request
   */
  constructor(options, request) {
    this.#options = options;
    this.#request = request;
    this.action = options.action(request);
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
      create_principal: this.#options.createPrincipals ? undefined : false,
    };
  }

  /** The name in messages. The default action has the path, and Express may know the route. */
  get name() {
    const { method, originalUrl, baseUrl = '', route } = this.#request;
    const isDefault = this.action === `${method} ${pathOf(originalUrl)}`;
    const hasParameters = typeof route?.path === 'string' && route.path.includes(':');
    return printable(
      isDefault && hasParameters ? `${method} ${baseUrl}${route.path}` : this.action,
    );
  }

  /**
   * Warns once per route.
   * @param {string} text follows the name
   */
  warn(text) {
    warn(this.name, text);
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
