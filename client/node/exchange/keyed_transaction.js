'use strict';
// One keyed transaction with its attempts: open, run, close, commit. A request has one, and so has
// each step.
const { ATTEMPTS, Unavailable, decideAfter, pauseAfter } = require('../retry.js');
const { undoes } = require('../store.js');
const { Transaction, current } = require('../transaction.js');

/** @typedef {import('../store.js').Reply} Reply */
/**
 * The response of an attempt, and the hooks that follow its commit.
 * @typedef {object} Ending
 * @property {import('../store.js').Closing} response
 * @property {Buffer} [body]
 * @property {import('./context.js').Hooks} hooks
 */
/** @typedef {(transaction: Transaction, claim: string) => Promise<Ending | undefined>} Work */
/** @typedef {{ transaction: Transaction, claim: string, ending: Ending }} Closed */

/** @type {Reply} The reply if the work wants nothing stored. */
const ROLLED_BACK = { next: 'send', headers: {} };

class Attempts {
  #shared;
  #route;
  #handler;
  #request;
  #count = 0;
  #hasAddedPrincipal = false;
  /** @type {(() => boolean) | undefined} It exists once code of the application has run. */
  #mayRunAgain;
  /** @type {unknown} Why the last attempt has failed. */
  #lastError;
  /** @type {Closed | undefined} The last attempt that has tried to commit, until we know more. */
  #closed;

  /**
   * @param {import('../exchange.js').Parts} parts
   * @param {import('../store.js').Opening} request
   */
  constructor({ shared, route, handler }, request) {
    this.#shared = shared;
    this.#route = route;
    this.#handler = handler;
    this.#request = request;
  }

  /**
   * Resolves with the last reply of the server, after the hooks have been called.
   * Throws Unavailable if the client should retry later, or else the error of the last attempt.
   * @param {Work} work
   */
  async run(work) {
    try {
      for (;;) {
        const reply = await this.#attempt(work);
        if (reply) return reply;
      }
    } finally {
      this.#closed?.transaction.abandon();
    }
  }

  /**
   * The same for code of the application, which cannot always run again.
   * @param {Work} work
   */
  runHandler(work) {
    return this.run((transaction, claim) => {
      if (this.#mayRunAgain?.() === false)
        throw new Unavailable({ cause: this.#lastError, isExhausted: true });
      this.#mayRunAgain ??= this.#handler.beforeFirstRun();
      return work(transaction, claim);
    });
  }

  /**
   * @param {Work} work
   * @returns {Promise<Reply | undefined>} nothing if another attempt follows
   */
  async #attempt(work) {
    const transaction = new Transaction(this.#shared.database);
    let reply;
    try {
      reply = await this.#openAndClose(transaction, work);
    } catch (error) {
      await transaction.end();
      return this.#afterError(transaction, error);
    }
    await transaction.end();
    if (reply.next === 'commit_and_again' && !this.#hasAddedPrincipal) {
      this.#hasAddedPrincipal = true;
      return undefined;
    }
    if (reply.next === 'again' || reply.next === 'commit_and_again') {
      transaction.abandon();
      return this.#prepareNext(transaction.connection.error);
    }
    if (reply.next === 'commit' || reply.next === 'committed') this.#afterCommit();
    else if (this.#closed?.transaction === transaction) this.#closed = undefined;
    transaction.resume();
    return reply;
  }

  /**
   * @param {Transaction} transaction
   * @param {Work} work
   */
  async #openAndClose(transaction, work) {
    const { store } = this.#shared;
    const opened = await store.open(transaction, this.#request, this.#closed?.claim);
    if (opened.next === 'commit_and_again') await transaction.commit();
    const { claim } = opened;
    if (opened.next !== 'run' || !claim) return opened;

    this.#closed?.transaction.abandon(); // the key is free, so its COMMIT has failed
    this.#closed = undefined;
    const ending = await work(transaction, claim);
    if (!ending) return ROLLED_BACK;
    this.#closed = { transaction, claim, ending };
    return store.close(transaction, { claim, response: ending.response, body: ending.body });
  }

  /** The connection is back in the pool, and other connections see the rows. */
  #afterCommit() {
    if (!this.#closed) return;
    const { transaction, ending } = this.#closed;
    this.#closed = undefined;
    transaction.resume();
    if (!undoes(ending.response)) current.run(transaction, () => ending.hooks.run());
  }

  /**
   * @param {Transaction} transaction which has ended
   * @param {unknown} error
   */
  #afterError(transaction, error) {
    const { connection, session } = transaction;
    const isClosed = this.#closed?.transaction === transaction;
    if (isClosed && connection.isInDoubt) {
      // The next attempt asks the server whether this COMMIT has succeeded.
      this.#route.report('in_doubt', { error });
      return this.#prepareNext(error);
    }
    if (isClosed) this.#closed = undefined;
    const decision = error instanceof Unavailable ? 'fail' : decideAfter(error, connection);
    if (decision === 'again') {
      transaction.abandon();
      return this.#prepareNext(error);
    }
    transaction.fail();
    if (decision === 'unavailable') throw new Unavailable({ cause: error });
    throw error === session.failure ? this.#route.logged(error) : error;
  }

  /**
   * @param {unknown} error why the attempt has failed
   * @returns {Promise<undefined>}
   */
  async #prepareNext(error) {
    if (++this.#count >= ATTEMPTS) throw new Unavailable({ cause: error, isExhausted: true });
    this.#lastError = error;
    this.#route.report('retried', { error });
    await pauseAfter(this.#count);
    return undefined;
  }
}

module.exports = { Attempts };
