// @ts-check
'use strict';
// A client as the handler sees it. Until the response, its queries run in the transaction of the
// request. Later ones wait for the commit, and get a connection of their own.
const { callbackify } = require('node:util');
const { isCursor, refuseCursor } = require('./cursor.js');
const { locksAfter } = require('./locks.js');

/** @typedef {{ client: any, release: (discards: any) => void }} Loan */

const OVER = 'pg-idempotency: the transaction of this request has ended';

/** @param {any[]} query the arguments of client.query() */
function textOf([first]) {
  const text = first?.text ?? first?.cursor?.text ?? first;
  return typeof text === 'string' ? text : '';
}

/**
 * Makes a query() that has all forms of the driver: with a promise, a callback or a cursor.
 * @param {(query: any[]) => Promise<any>} run
 */
function queryFunction(run) {
  return (/** @type {any[]} */ ...query) => {
    const [first] = query;
    if (isCursor(first)) {
      run(query).catch((error) => refuseCursor(query, error));
      return first;
    }
    if (first?.callback) query[0] = { ...first, callback: undefined };
    const callback = typeof query.at(-1) === 'function' ? query.pop() : first?.callback;
    const result = run(query);
    return callback ? callbackify(() => result)(callback) : result;
  };
}

class Link {
  #transaction;
  #pool;
  /** @type {Promise<Loan> | undefined} */
  #own;
  #locks = 0;
  #isReleased = false;

  /**
   * @param {import('./transaction.js').Transaction} transaction
   * @param {import('pg').Pool} pool
   */
  constructor(transaction, pool) {
    this.#transaction = transaction;
    this.#pool = pool;
  }

  /** Whether it still needs the session of the request, to release an advisory lock. */
  get holdsLock() {
    return this.#locks > 0;
  }

  /**
   * Keeps the connection of the request after its end.
   * @param {Loan} loan
   */
  inherit(loan) {
    this.#own = Promise.resolve(loan);
  }

  query = queryFunction(async (query) => {
    const transaction = this.#transaction;
    const text = textOf(query);
    if (!transaction.left) {
      const result = transaction.query(this, query);
      if (transaction.open) this.#locks = locksAfter(this.#locks, text);
      return result;
    }
    // The rest of a transaction that was rolled back must not be committed.
    if (this.#isReleased || transaction.isInTransaction(this)) throw new Error(OVER);
    await transaction.outcome();
    const { client } = await (this.#own ??= this.#connect());
    this.#locks = locksAfter(this.#locks, text);
    return client.query(...query);
  });

  release = (/** @type {unknown} */ error) => {
    if (this.#isReleased) return;
    this.#isReleased = true;
    const transaction = this.#transaction;
    if (transaction.open) {
      this.#locks = 0; // they stay in the session, as they do in a pool
      transaction.rollBack(this);
      return;
    }
    // Queries that wait for the outcome come first. Closing a connection releases its locks.
    const giveBack = async () => (await this.#own)?.release(error || this.#locks > 0);
    transaction
      .outcome()
      .then(giveBack, giveBack)
      .catch(() => {});
  };

  /** @returns {Promise<Loan>} */
  async #connect() {
    const client = await this.#pool.connect();
    return { client, release: (discards) => client.release(discards) };
  }
}

module.exports = { Link, OVER, queryFunction, textOf };
