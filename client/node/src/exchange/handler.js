'use strict';
// Runs the application's handler through a framework's adapter: starts the handler, and gets its
// response before the client does.
const { PATIENCE_WITH_KEY, whenGone } = require('../http/hang_up.js');
const { isTimeoutError } = require('../http/timeouts.js');
const { current } = require('../transaction/transaction.js');
const { isThrownSuccess, successStatusOf } = require('./responses.js');

/** @typedef {import('../http/messages.js').Request} Request */
/** @typedef {import('../http/messages.js').Response} Response */
/** @typedef {import('../transaction/transaction.js').Transaction} Transaction */
/**
 * A handler responds, or it passes the request on to others, as with next() in Express.
 * @typedef {Response | 'passed'} Result
 */
/**
 * @typedef {object} Adapter
 * @property {import('../http/messages.js').Held} held
 * @property {import('../http/messages.js').Start} run starts the handler
 * @property {(error: unknown) => void} fail starts the error handler
 * @property {(response: Response, done: () => void) => void} skip we respond in place of the
 *   handler
 * @property {() => void} [pass] starts the handlers that follow.
 * @property {() => unknown} [outage] the handler's error if it means that the database is
 *   unavailable, for a framework that responds to errors before we see them
 */

const INNER_TRANSACTION =
  'began a transaction while it had another one open, and waited a second for it to end. ' +
  'Pass the outer transaction on, or give the route the rule atomic: false.';
const TOO_MANY_SAVEPOINTS =
  'has written in so many transactions that its request has more than 64 savepoints, which slows ' +
  'down other sessions of the server. Write in one transaction, or give the route the rule ' +
  'atomic: false.';
const DENIED_HEAD =
  'has read res.headersSent after res.write(). In one transaction it stays false until the ' +
  'response ends, so if your body depends on it, keep a flag of your own, or give the route the ' +
  'rule atomic: false.';

/**
 * Calls a function if the client has gone, and the handler does nothing. It would hold its
 * connection for ever. Returns the function that ends the watch.
 * @param {Request} request
 * @param {Transaction} transaction
 * @param {() => void} giveUp
 */
function watchClient(request, transaction, giveUp) {
  /** @type {NodeJS.Timeout | undefined} */
  let timer;
  const wait = () => {
    const check = () => (transaction.hasBeenQuiet(PATIENCE_WITH_KEY) ? giveUp() : wait());
    timer = setTimeout(check, PATIENCE_WITH_KEY);
  };
  const endWatch = whenGone(request, wait);
  return () => {
    endWatch();
    clearTimeout(timer);
  };
}

/**
 * Whether this package has made an error that stands for a 500. Such errors come from many places,
 * and reach the error handler together with those of the application.
 * @param {any} error
 */
const isOurFailure = (error) =>
  error instanceof Error && error.message.startsWith('pg-idempotency: ') && !('status' in error);

class Handler {
  #adapter;
  #route;
  #request;

  /** Whether we have given up on it, as on a stream that does not end. */
  isInterrupted = false;

  /**
   * @param {Adapter} adapter
   * @param {import('./route.js').Route} route
   * @param {Request} request
   */
  constructor(adapter, route, request) {
    this.#adapter = adapter;
    this.#route = route;
    this.#request = request;
  }

  /** The cookies that earlier middleware has set, and would set for a replay too. */
  get outerCookies() {
    return this.#adapter.held.outerCookies;
  }

  /**
   * Runs the handler in a transaction, until it has responded and has ended its own transactions.
   * @param {Transaction} transaction
   */
  async respondIn(transaction) {
    try {
      const result = await transaction.lend(() => this.#respond(transaction));
      await transaction.finish();
      return result;
    } catch (error) {
      transaction.stop();
      throw error;
    } finally {
      this.isInterrupted = transaction.isInterrupted;
      if (transaction.hasWaitedForTimer) this.#route.warn(INNER_TRANSACTION);
      if (transaction.hasTooManySavepoints) this.#route.warn(TOO_MANY_SAVEPOINTS);
    }
  }

  /**
   * Runs the handler without a transaction, until it or the error handler has responded.
   * @param {() => boolean} isUsed whether it has done any work
   * @returns {Promise<Result>}
   */
  async respondUntouched(isUsed) {
    const { held, run, pass } = this.#adapter;
    try {
      const response = await held.next(run);
      if (response) return response;
      if (!isUsed() || !pass) return 'passed';
      // The next handler responds to this work.
      return (await held.next(pass)) ?? 'passed';
    } catch (error) {
      return this.respondToError(error);
    }
  }

  /**
   * Resolves with the response of the application's error handler.
   * @param {unknown} error
   * @returns {Promise<Result>}
   */
  async respondToError(error) {
    const { held, fail } = this.#adapter;
    if (isOurFailure(error)) this.#route.logged(error);
    const response = await held.next(() => fail(error));
    if (!response) return 'passed';
    return { ...response, followsException: !isThrownSuccess(error, response) };
  }

  /**
   * Lets the framework go on with a response of ours.
   * @param {Response} response
   */
  async skip(response) {
    const { held, skip } = this.#adapter;
    held.reset();
    await held.next((resolve) => skip(response, resolve));
  }

  /**
   * @param {Transaction} transaction
   * @returns {Promise<Result>}
   */
  async #respond(transaction) {
    const { held, run, pass } = this.#adapter;
    let endWatch = () => {};
    let response;
    try {
      response = await held.next((resolve, reject) => {
        endWatch = watchClient(this.#request, transaction, () => {
          transaction.interrupt();
          reject(this.#route.error('did not respond, and its client has gone'));
        });
        run(resolve, (error) => {
          if (isTimeoutError(error)) transaction.interrupt();
          reject(error);
        });
      });
    } catch (error) {
      if (!successStatusOf(error)) throw error;
      // A thrown redirect has to commit, so the transaction waits for the error handler's response.
      return await current.run(undefined, () => this.respondToError(error));
    } finally {
      endWatch();
    }
    const outage = this.#adapter.outage?.();
    if (outage && response?.status === 500) throw outage;
    if (response?.hasDeniedHead && response.status < 400) this.#route.warn(DENIED_HEAD);
    if (response) return response;
    if (!transaction.isUsed || !pass) return 'passed';
    // The next handler responds to this work.
    return (await held.next(pass)) ?? 'passed';
  }
}

exports.Handler = Handler;
exports.isOurFailure = isOurFailure;
